package servicecmd

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"path/filepath"
	"testing"

	archive "github.com/moby/go-archive"
)

func TestPlaceCopy(t *testing.T) {
	file, directory := archive.CopyInfo{}, archive.CopyInfo{IsDir: true}
	for _, c := range []struct {
		source, destination archive.CopyInfo
		dir, newName        string
		err                 error
	}{
		{file, archive.CopyInfo{Path: "/a/dir", Exists: true, IsDir: true}, "/a/dir", "", nil},
		{file, archive.CopyInfo{Path: "/a/file", Exists: true}, "/a", "file", nil},
		{file, archive.CopyInfo{Path: "/a/missing"}, "/a", "missing", nil},
		{file, archive.CopyInfo{Path: "/a/missing/"}, "", "", archive.ErrDirNotExists},
		{file, archive.CopyInfo{Path: "/a/missing/."}, "", "", archive.ErrDirNotExists},
		{directory, archive.CopyInfo{Path: "/a/dir", Exists: true, IsDir: true}, "/a/dir", "", nil},
		{directory, archive.CopyInfo{Path: "/a/file", Exists: true}, "", "", archive.ErrCannotCopyDir},
		{directory, archive.CopyInfo{Path: "/a/missing/"}, "/a", "missing", nil},
	} {
		dir, newName, err := placeCopy(c.source, c.destination)
		if filepath.ToSlash(dir) != c.dir || newName != c.newName || !errors.Is(err, c.err) {
			t.Errorf("%+v: got %q, %q, %v", c, dir, newName, err)
		}
	}
}

func TestUploadPassesFilesBeforeDamage(t *testing.T) {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	if err := w.WriteHeader(&tar.Header{Name: "first", Mode: 0o644}); err != nil {
		t.Fatal(err)
	}
	packed.WriteString("half a header")
	owned := ownedByRoot(&packed)
	defer owned.Close()
	r := tar.NewReader(owned)
	if h, err := r.Next(); err != nil || h.Name != "first" {
		t.Errorf("the first entry is %v: %v", h, err)
	}
	if _, err := r.Next(); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("the damage is reported as %v", err)
	}
}
