package servicecmd

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	archive "github.com/moby/go-archive"
)

func TestInterruptedDownloadKeepsFiles(t *testing.T) {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, name := range []string{"first", "second"} {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: 5000}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(strings.Repeat("n", 5000))); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "second"), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	packed.Truncate(packed.Len() - 2000)
	if err := unpackComplete(&packed, archive.CopyInfo{Path: "/.", Exists: true, IsDir: true}, dir); err == nil {
		t.Error("a cut archive was accepted")
	}
	first, _ := os.ReadFile(filepath.Join(dir, "first"))
	second, _ := os.ReadFile(filepath.Join(dir, "second"))
	if entries, _ := os.ReadDir(dir); len(first) != 5000 || string(second) != "old" || len(entries) != 2 {
		t.Errorf("the files have %d and %d bytes, and the directory has %v", len(first), len(second), entries)
	}
}
