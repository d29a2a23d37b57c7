package servicecmd

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	archive "github.com/moby/go-archive"
)

// packFiles returns an archive with files of the given size.
func packFiles(t *testing.T, size int, names ...string) *bytes.Buffer {
	t.Helper()
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, name := range names {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(size)}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(bytes.Repeat([]byte("n"), size)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &packed
}

// directoryWithOld returns a directory that has one file, with the text "old".
func directoryWithOld(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func wholeVolume() archive.CopyInfo { return archive.CopyInfo{Path: "/.", Exists: true, IsDir: true} }

func TestInterruptedDownloadChangesNothing(t *testing.T) {
	const size, headerSize = 4096, 512
	packed := packFiles(t, size, "first", "second").Bytes()
	for place, length := range map[string]int{"in a file": 2 * size, "between files": headerSize + size, "at the end": len(packed)} {
		dir := directoryWithOld(t, "second")
		cut := io.MultiReader(bytes.NewReader(packed[:length]), iotest.ErrReader(io.ErrUnexpectedEOF))
		err := unpackComplete(cut, wholeVolume(), dir)
		second, _ := os.ReadFile(filepath.Join(dir, "second"))
		if entries, _ := os.ReadDir(dir); err == nil || string(second) != "old" || len(entries) != 1 {
			t.Errorf("cut %s: the old file has %d bytes, and the directory has %v: %v", place, len(second), entries, err)
		}
	}
}

// The client can be killed at any moment.
func TestDownloadReplacesFileAtOnce(t *testing.T) {
	const size = 32 << 20
	dir, packed := directoryWithOld(t, "dump"), packFiles(t, size, "dump")
	ended := make(chan error, 1)
	go func() { ended <- unpackComplete(packed, wholeVolume(), dir) }()
	sizes := map[int64]bool{int64(len("old")): true}
	for hasEnded := false; !hasEnded; {
		hasEnded = len(ended) > 0
		info, err := os.Stat(filepath.Join(dir, "dump"))
		if err != nil {
			t.Error(err)
			break
		}
		sizes[info.Size()] = true
	}
	if err := <-ended; err != nil || len(sizes) != 2 || !sizes[size] {
		t.Errorf("the file had %d sizes: %v", len(sizes), err)
	}
}

func TestDownloadMergesDirectories(t *testing.T) {
	to, modified := t.TempDir(), time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)
	top := &tar.Header{Name: "data", Typeflag: tar.TypeDir, Mode: 0o750, ModTime: modified}
	err := errors.Join(
		unpackEntries(t, to, &tar.Header{Name: "data", Typeflag: tar.TypeDir, Mode: 0o755}, &tar.Header{Name: "data/kept", Mode: 0o644}),
		unpackEntries(t, to, top, &tar.Header{Name: "data/new", Typeflag: tar.TypeDir, Mode: 0o555, ModTime: modified}),
	)
	if err != nil {
		t.Fatal(err)
	}
	for name, mode := range map[string]fs.FileMode{"data": 0o750, "data/new": 0o555} {
		if info, err := os.Stat(filepath.Join(to, name)); err != nil || info.Mode().Perm() != mode || !info.ModTime().Equal(modified) {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	for _, other := range []*tar.Header{{Name: "data/new", Mode: 0o644}, {Name: "data/kept", Typeflag: tar.TypeDir, Mode: 0o755}} {
		if err := unpackEntries(t, to, top, other); err == nil || !strings.Contains(err.Error(), filepath.Join(to, other.Name)) {
			t.Errorf("another kind of file in place of %s: %v", other.Name, err)
		}
	}
	if info, err := os.Stat(filepath.Join(to, "data/kept")); err != nil || info.IsDir() {
		t.Errorf("the earlier file: %v, %v", info, err)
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
