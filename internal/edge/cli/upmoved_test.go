package cli

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// The record in a copied data root must not lead `skep down` or `skep restart` to the original.
func TestInstallationInCopiedDataRoot(t *testing.T) {
	original, copied := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	if err := (installed{DataRoot: original, Args: []string{"daemon", "--data-root", original}}).record(); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(copied, os.DirFS(original)); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{original, copied} {
		i, err := readInstalled(dir)
		if err != nil || i.DataRoot != dir || !slices.Equal(i.Args[len(i.Args)-2:], []string{"--data-root", dir}) {
			t.Errorf("%s: %+v, %v", dir, i, err)
		}
	}
}
