package checks

import (
	"os"
	"path/filepath"
	"testing"
)

func TestResticVersion(t *testing.T) {
	for version, want := range map[string]State{"": OK, "0.12.1": Warning, "0.14.0": OK} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if version != "" {
			if err := os.WriteFile(filepath.Join(dir, "restic"), []byte("#!/bin/sh\necho restic "+version), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		check := ReadSystem(dir).resticCheck()
		if got := Look(t.Context(), []Check{check})[0]; got.State != want {
			t.Errorf("restic %q: got %+v, want %s", version, got, want)
		}
		l := New(check)
		l.probe(t.Context(), l.entries[0])
		if labels := l.Labels(); (len(labels) == 0) != (want == OK) {
			t.Errorf("restic %q: the labels are %q", version, labels)
		}
	}
}
