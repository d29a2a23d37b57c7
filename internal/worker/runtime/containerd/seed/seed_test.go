package seed_test

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/seed"
)

// FuzzExtract checks that no archive writes outside its directory, also through a chain of links.
func FuzzExtract(f *testing.F) {
	f.Add("a", ".", "a/b", "..", "b/file")
	f.Add("a", "..", "b", "a", "../file")
	f.Add("a", "b", "b", "c", "a")
	f.Fuzz(func(t *testing.T, link1, target1, link2, target2, file string) {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: link1, Linkname: target1})
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: link2, Linkname: target2})
		w.WriteHeader(&tar.Header{Name: file, Mode: 0o700})
		parent := t.TempDir()
		err := seed.Extract(filepath.Join(parent, "volume"), archive.Bytes())
		if entries, _ := os.ReadDir(parent); len(entries) != 1 {
			t.Errorf("the parent directory has %v: %v", entries, err)
		}
	})
}
