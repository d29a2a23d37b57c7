package archive

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/google/go-cmp/cmp"
)

// No archive changes anything outside its destination.
func FuzzUnpack(f *testing.F) {
	for _, list := range [][]tar.Header{
		{
			{Name: "a", Typeflag: tar.TypeReg}, {Name: "d/", Typeflag: tar.TypeDir, Mode: 0o700}, {Name: "d/f", Typeflag: tar.TypeReg, Mode: 0o4755},
		},
		{{Name: "../outside", Typeflag: tar.TypeReg}, {Name: "/../../outside", Typeflag: tar.TypeReg}},
		{
			{Name: "up", Typeflag: tar.TypeSymlink, Linkname: ".."},
			{Name: "up/outside", Typeflag: tar.TypeReg},
			{Name: "up/new", Typeflag: tar.TypeDir},
		},
		{
			{Name: "abs", Typeflag: tar.TypeSymlink, Linkname: "/"},
			{Name: "abs/../outside", Typeflag: tar.TypeReg},
			{Name: "abs/outside", Typeflag: tar.TypeReg},
		},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../outside"}, {Name: "l", Typeflag: tar.TypeReg}},
		{{Name: "h", Typeflag: tar.TypeLink, Linkname: "../outside"}, {Name: "h", Typeflag: tar.TypeReg}},
		{{Name: "d/", Typeflag: tar.TypeDir}, {Name: "d", Typeflag: tar.TypeSymlink, Linkname: "/"}},
		{{Name: "p", Typeflag: tar.TypeFifo}, {Name: "p/x", Typeflag: tar.TypeReg}, {Name: ".", Typeflag: tar.TypeDir}},
	} {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, h := range list {
			h.ModTime = time.Unix(1e9, 0)
			data := "content"
			if h.Typeflag != tar.TypeReg {
				data = ""
			}
			h.Size = int64(len(data))
			if err := w.WriteHeader(&h); err != nil {
				f.Fatal(err)
			}
			if _, err := io.WriteString(w, data); err != nil {
				f.Fatal(err)
			}
		}
		if err := w.Close(); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes(), false)
		f.Add(b.Bytes(), true)
	}
	f.Add([]byte("no archive"), true)
	f.Fuzz(func(t *testing.T, archive []byte, keepKind bool) {
		if tooMuch(archive) {
			return
		}
		dir := t.TempDir()
		outside := filepath.Join(dir, "outside")
		if err := os.WriteFile(outside, []byte("of others"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(filepath.Join(dir, "in"), 0o700); err != nil {
			t.Fatal(err)
		}
		before := look(t, dir)
		c := FS{Running: open(t, filepath.Join(dir, "in"))}
		_ = c.CopyTo(t.Context(), "/", bytes.NewReader(archive), Options{KeepKind: keepKind}) // most archives of a fuzzer are broken
		if d := cmp.Diff(before, look(t, dir)); d != "" {
			t.Error(d)
		}
	})
}

// tooMuch reports whether an archive would fill the disk: a sparse file is written in full.
func tooMuch(archive []byte) bool {
	in, err := compression.DecompressStream(bytes.NewReader(archive))
	if err != nil {
		return false
	}
	defer func() { _ = in.Close() }()
	total := int64(0)
	for r := tar.NewReader(io.LimitReader(in, 1<<20)); ; {
		h, err := r.Next()
		if err != nil {
			return false
		}
		total += h.Size
		if h.Size > 1<<20 || total > 1<<20 {
			return true
		}
	}
}

// look describes a directory, except for the contents of "in".
func look(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, x := range entries {
		line := x.Name()
		if line != "in" {
			info, err := x.Info()
			if err != nil {
				t.Fatal(err)
			}
			data, err := os.ReadFile(filepath.Join(dir, x.Name()))
			if err != nil {
				t.Fatal(err)
			}
			line = strings.Join([]string{line, info.Mode().String(), info.ModTime().String(), string(data)}, " ")
		}
		out = append(out, line)
	}
	slices.Sort(out)
	return out
}
