package buildcontext

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// archiveOf returns an archive with a directory, a link, and a file with a long name for each content.
func archiveOf(contents ...string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	add := func(h tar.Header) {
		h.Format, h.ModTime = tar.FormatPAX, time.Unix(1e9, 0)
		w.WriteHeader(&h)
	}
	add(tar.Header{Name: "dir/", Typeflag: tar.TypeDir, Mode: 0o700})
	add(tar.Header{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "dir"})
	for i, content := range contents {
		add(tar.Header{Name: "dir/" + strings.Repeat("ä", 100+i), Typeflag: tar.TypeReg, Mode: 0o755, Size: int64(len(content))})
		io.WriteString(w, content)
	}
	w.Close()
	return b.Bytes()
}

func randomText(size int) string {
	b := make([]byte, size)
	rand.Read(b)
	return string(b)
}

// send passes an archive through a cache, and returns the size of the upload.
func send(t *testing.T, c Cache, key string, cached []string, archive []byte) (int, error) {
	t.Helper()
	var reduced, expanded bytes.Buffer
	if err := Reduce(&reduced, bytes.NewReader(archive), cached); err != nil {
		t.Fatal(err)
	}
	size := reduced.Len()
	err := c.Expand(&expanded, &reduced, key)
	if err == nil && !bytes.Equal(expanded.Bytes(), archive) {
		t.Error("the expanded archive differs from the original")
	}
	return size, err
}

func TestOnlyChangesAreSent(t *testing.T) {
	c, small, large := Cache{t.TempDir(), 1 << 30}, randomText(10_000), randomText(maxBuffered+1)
	for _, step := range []struct {
		contents   []string
		sent, kept int
	}{
		{[]string{small, "", "1"}, len(small), 3},
		{[]string{"2", small, small, large}, len(large), 3},
		{[]string{large, "3"}, 0, 2},
	} {
		sent, err := send(t, c, "key", c.List("key"), archiveOf(step.contents...))
		if kept := len(c.List("key")); err != nil || sent < step.sent || sent > step.sent+9000 || kept != step.kept {
			t.Errorf("sent %d bytes and kept %d files (%v), want %d and %d", sent, kept, err, step.sent, step.kept)
		}
	}
}

func TestUnusableFiles(t *testing.T) {
	c, archive, key := Cache{t.TempDir(), 1 << 30}, archiveOf("content"), KeyOf("one", "key")
	send(t, c, key, nil, archive)
	cached := c.List(key)
	if _, err := send(t, c, KeyOf("another", "key"), cached, archive); !errors.Is(err, ErrStale) {
		t.Errorf("the file of another caller: %v", err)
	}
	os.WriteFile(filepath.Join(c.dirOf(key), cached[0]), []byte("damaged"), 0o600)
	if _, err := send(t, c, key, cached, archive); !errors.Is(err, ErrStale) {
		t.Errorf("a damaged file: %v", err)
	}
	send(t, c, key, nil, archive)
	if _, err := send(t, c, key, cached, archive); err != nil {
		t.Errorf("after the whole context was sent again: %v", err)
	}
}

func TestOldestContextIsRemoved(t *testing.T) {
	c := Cache{t.TempDir(), 250_000}
	for _, key := range []string{"used again", "oldest", "used again", "newest"} {
		send(t, c, key, nil, archiveOf(randomText(100_000)))
	}
	send(t, c, "too large", nil, archiveOf(randomText(300_000)))
	for key, want := range map[string]int{"used again": 1, "oldest": 0, "newest": 1, "too large": 0} {
		if got := len(c.List(key)); got != want {
			t.Errorf("%s has %d files, want %d", key, got, want)
		}
	}
}

// FuzzExpand checks that no archive reads a file outside its key.
func FuzzExpand(f *testing.F) {
	var escape bytes.Buffer
	tar.NewWriter(&escape).WriteHeader(&tar.Header{Name: "a", PAXRecords: map[string]string{referenceRecord: "../outside"}})
	f.Add(escape.Bytes())
	f.Add(archiveOf("content"))
	f.Fuzz(func(t *testing.T, archive []byte) {
		c, secret := Cache{t.TempDir(), 1 << 20}, rand.Text()
		os.WriteFile(filepath.Join(c.Dir, "outside"), []byte(secret), 0o600)
		var reduced, expanded bytes.Buffer
		w := gzip.NewWriter(&reduced)
		w.Write(archive)
		w.Close()
		if c.Expand(&expanded, &reduced, "key"); strings.Contains(expanded.String(), secret) {
			t.Error("the archive has a file from outside")
		}
	})
}
