package policyfile

import (
	"strings"
	"testing"
)

// Aliases would repeat these unknown keys 25 million times.
func TestStopsSeekingErrors(t *testing.T) {
	text := "version: 1\nteams:\n- &a\n" + strings.Repeat("  unknown: 1\n", 5000) + strings.Repeat("- *a\n", 5000)
	if _, err := Parse("policy.yaml", []byte(text)); err == nil || !strings.HasSuffix(err.Error(), "and many more errors") {
		t.Errorf("got %v", err)
	}
}

func TestCountsAliasedBytes(t *testing.T) {
	text := "version: 1\nteams:\n- &a {name: " + strings.Repeat("a", 1<<20) + "}\n" + strings.Repeat("- *a\n", 1000)
	if _, err := Parse("policy.yaml", []byte(text)); err == nil || !strings.Contains(err.Error(), "16 MiB") {
		t.Errorf("got %.200v", err)
	}
}
