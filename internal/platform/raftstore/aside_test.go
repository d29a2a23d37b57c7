package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A crash or a person leaves a Log in any of these states. SetAside goes on from each: it ends with
// this Log aside, as far as there is one, nothing of an older one, and room for a new one.
func TestSetAside(t *testing.T) {
	snap, wal := filepath.Join(snapDir, "mark"), filepath.Join(walDir, "mark")
	for name, tt := range map[string]struct {
		// here and aside have the parts of this Log, older those of one that was set aside before.
		here, aside, older []string
		want               []string
	}{
		"nothing":                            {},
		"whole":                              {here: []string{snap, wal}, want: []string{snap, wal}},
		"half moved":                         {here: []string{wal}, aside: []string{snap}, want: []string{snap, wal}},
		"moved":                              {aside: []string{snap, wal}, want: []string{snap, wal}},
		"beside an older one":                {here: []string{snap, wal}, older: []string{snap, wal}, want: []string{snap, wal}},
		"half of the older one is deleted":   {here: []string{snap, wal}, older: []string{snap}, want: []string{snap, wal}},
		"half taken back":                    {here: []string{snap}, aside: []string{wal}, want: []string{snap, wal}},
		"only snapshots are left":            {here: []string{snap}, want: []string{snap}},
		"only snapshots beside an older one": {here: []string{snap}, older: []string{snap, wal}, want: []string{snap}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			put := func(in, text string, paths []string) {
				for _, path := range paths {
					path = filepath.Join(in, path)
					if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
						t.Fatal(err)
					}
				}
			}
			put(dir, "this", tt.here)
			put(Aside(dir), "this", tt.aside)
			put(Aside(dir), "older", tt.older)
			if err := SetAside(dir); err != nil {
				t.Fatal(err)
			}
			if present(filepath.Join(dir, snapDir)) || present(filepath.Join(dir, walDir)) {
				t.Error("something is left in the way of a new log")
			}
			for _, path := range []string{snap, wal} {
				text, _ := os.ReadFile(filepath.Join(Aside(dir), path))
				want := ""
				for _, w := range tt.want {
					if w == path {
						want = "this"
					}
				}
				if string(text) != want {
					t.Errorf("aside %s is %q, want %q", path, text, want)
				}
			}
		})
	}
}
