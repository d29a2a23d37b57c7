package ocispec

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestProfileWithUnknownAction(t *testing.T) {
	file := filepath.Join(t.TempDir(), "profile.json")
	for _, text := range []string{
		`{"defaultAction":"SCMP_ACT_FOO"}`, `{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir"],"action":"SCMP_ACT_FOO"}]}`,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadProfile(file); err == nil || !strings.Contains(err.Error(), "SCMP_ACT_FOO") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
