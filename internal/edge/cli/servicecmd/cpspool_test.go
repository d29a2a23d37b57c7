package servicecmd

import (
	"archive/tar"
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	archive "github.com/moby/go-archive"
)

func TestInterruptedDownloadKeepsFiles(t *testing.T) {
	for _, size := range []int{5000, copyBufferBytes, copyBufferBytes + 5000} {
		interruptDownload(t, size)
	}
}

func interruptDownload(t *testing.T, size int) {
	t.Helper()
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, name := range []string{"first", "second"} {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(size)}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(strings.Repeat("n", size))); err != nil {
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
	if entries, _ := os.ReadDir(dir); len(first) != size || string(second) != "old" || len(entries) != 2 {
		t.Errorf("the files have %d and %d bytes, and the directory has %v", len(first), len(second), entries)
	}
}

// unpackEntries copies a path of a task, whose archive has empty entries, to a local path.
func unpackEntries(t *testing.T, to string, entries ...*tar.Header) error {
	t.Helper()
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, h := range entries {
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return unpackComplete(&packed, archive.CopyInfo{Path: "/" + entries[0].Name, Exists: true, IsDir: entries[0].Typeflag == tar.TypeDir}, to)
}

func TestDownloadFollowsNoCopiedLink(t *testing.T) {
	elsewhere, file := t.TempDir(), &tar.Header{Name: "report", Mode: 0o644}
	if err := os.WriteFile(filepath.Join(elsewhere, "report"), []byte("original"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{elsewhere + "/report", elsewhere + "/new", elsewhere, "../" + filepath.Base(elsewhere)} {
		to := filepath.Join(t.TempDir(), "report")
		err := errors.Join(unpackEntries(t, to, &tar.Header{Name: "report", Typeflag: tar.TypeSymlink, Linkname: target}), unpackEntries(t, to, file))
		text, _ := os.ReadFile(filepath.Join(elsewhere, "report"))
		if entries, _ := os.ReadDir(elsewhere); err == nil || string(text) != "original" || len(entries) != 1 {
			t.Fatalf("after a link to %s, that directory has %v and the text %q: %v", target, entries, text, err)
		}
	}

	own := filepath.Join(t.TempDir(), "downloads")
	if err := errors.Join(os.Symlink(t.TempDir(), own), unpackEntries(t, own, file)); err != nil {
		t.Errorf("copy through the user's own link to a directory: %v", err)
	}
}

func TestDownloadDropsPrivileges(t *testing.T) {
	to := filepath.Join(t.TempDir(), "copy")
	if err := unpackEntries(t, to,
		&tar.Header{Name: "bin", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "bin/null", Typeflag: tar.TypeChar, Mode: 0o666, Devmajor: 1, Devminor: 3},
		&tar.Header{Name: "bin/sh", Mode: 0o6755},
	); err != nil {
		t.Fatal(err)
	}
	entries, _ := os.ReadDir(to)
	if info, err := os.Stat(filepath.Join(to, "sh")); err != nil || info.Mode() != 0o755 || len(entries) != 1 {
		t.Errorf("the copy has %v: %v, %v", entries, info, err)
	}
}
