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
