package buildcontext

import (
	"archive/tar"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// ErrStale means that the cache has lost a file since it was listed. The client then sends all files.
var ErrStale = errors.New("the node no longer has this file: send the whole context")

// Cache is a directory with a subdirectory for each key, whose files are named by their digests. Nothing is synced or
// locked: each use verifies a file, and any of them may be removed at any time.
type Cache struct {
	Dir string
	// MaxBytes is the size above which the least recently used contexts are removed.
	MaxBytes int64
}

func (c Cache) dirOf(key string) string {
	return filepath.Join(c.Dir, fmt.Sprintf("%x", sha256.Sum256([]byte(key))))
}

func isDigest(name string) bool {
	sum, err := hex.DecodeString(name)
	return err == nil && len(sum) == sha256.Size
}

// List returns the digests of the files that are cached under a key.
func (c Cache) List(key string) []string {
	entries, _ := os.ReadDir(c.dirOf(key)) // the client sends what is not listed
	digests := []string{}
	for _, e := range entries {
		if isDigest(e.Name()) {
			digests = append(digests, e.Name())
		}
	}
	return digests
}

// Expand writes the tar archive that Reduce was given, and makes its files the content of a key.
func (c Cache) Expand(to io.Writer, reduced io.Reader, key string) error {
	archive, err := gzip.NewReader(reduced)
	if err != nil {
		return err
	}
	dir, used := c.dirOf(key), map[string]bool{}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer c.trim()
	err = rewrite(to, archive, func(out *tar.Writer, h *tar.Header, content io.Reader) error {
		if digest := h.PAXRecords[referenceRecord]; digest != "" {
			used[digest] = true
			return restore(out, h, dir, digest)
		}
		digest, err := store(out, h, dir, content)
		used[digest] = true
		return err
	})
	if err == nil {
		_, err = io.Copy(io.Discard, io.LimitReader(archive, blockSize)) // up to its checksum
	}
	if err != nil {
		return err
	}
	entries, _ := os.ReadDir(dir) // another build may have removed it
	for _, e := range entries {
		if !used[e.Name()] {
			_ = os.Remove(filepath.Join(dir, e.Name())) // likewise
		}
	}
	_ = os.Chtimes(dir, time.Time{}, time.Now()) // likewise
	return nil
}

// store writes a file to an archive and to the cache.
func store(out *tar.Writer, h *tar.Header, dir string, content io.Reader) (digest string, err error) {
	f, err := os.CreateTemp(dir, "new-")
	if err != nil { // the build does not need the cache
		return "", writeFile(out, h, content)
	}
	sum := sha256.New()
	err = errors.Join(writeFile(out, h, io.TeeReader(content, io.MultiWriter(f, sum))), f.Close())
	digest = hex.EncodeToString(sum.Sum(nil))
	if err != nil || os.Rename(f.Name(), filepath.Join(dir, digest)) != nil {
		_ = os.Remove(f.Name()) // another build may have done so
	}
	return digest, err
}

// restore writes a cached file to an archive.
func restore(out *tar.Writer, h *tar.Header, dir, digest string) error {
	if !isDigest(digest) {
		return fmt.Errorf("%.80q is not a SHA-256 digest", digest)
	}
	f, err := os.Open(filepath.Join(dir, digest))
	if err != nil {
		return ErrStale
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return err
	}
	delete(h.PAXRecords, referenceRecord)
	h.Size = info.Size()
	sum := sha256.New()
	if err := writeFile(out, h, io.TeeReader(f, sum)); err != nil {
		return err
	}
	if hex.EncodeToString(sum.Sum(nil)) != digest {
		return ErrStale
	}
	return nil
}

// blockSize is the least disk space that a file or a directory counts for.
const blockSize = 4096

// trim keeps the most recently used contexts that fit into MaxBytes.
func (c Cache) trim() {
	contexts := statAll(c.Dir)
	slices.SortFunc(contexts, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	free := c.MaxBytes
	for _, context := range contexts {
		dir, size := filepath.Join(c.Dir, context.Name()), int64(blockSize)
		for _, file := range statAll(dir) {
			size += max(file.Size(), blockSize)
		}
		if size <= free {
			free -= size
		} else {
			_ = os.RemoveAll(dir) // the next build tries again
		}
	}
}

// statAll returns the entries of a directory that still exist.
func statAll(dir string) (list []fs.FileInfo) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			list = append(list, info)
		}
	}
	return list
}
