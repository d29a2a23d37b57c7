package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSubpathOfRestoredVolume(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	data := filepath.Join(dir, "_data")
	if err := errors.Join(err, os.MkdirAll(data+"/db", 0o700), os.Symlink("db", data+"/in"), os.Symlink("..", data+"/out")); err != nil {
		t.Fatal(err)
	}
	for subpath, want := range map[string]string{"": data, "db": data + "/db", "in": data + "/db", "out": "", "..": "", "missing": ""} {
		if got := below(data, subpath); got != want {
			t.Errorf("%q is at %q, want %q", subpath, got, want)
		}
	}
}
