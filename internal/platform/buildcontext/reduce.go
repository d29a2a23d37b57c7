// Package buildcontext lets a client send only the changed files of a build's context. A Cache on the node keeps the
// files of the last context that it has received under a key. The client lists their digests, and Reduce replaces
// those files in its tar archive with references, which the Cache expands.
package buildcontext

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
)

const (
	// KeyParam is the parameter in which the API passes the key of a build to the node's builder.
	KeyParam = "files"
	// BuildIDPrefix and a key make the ID of a build whose context is reduced. Docker's client sends no other free text.
	BuildIDPrefix = "skep-files:"
	// referenceRecord is the PAX record of an empty file that stands for the cached one with this SHA-256.
	referenceRecord = "SKEP.sha256"
	// maxBuffered is the size above which a file waits on disk for its digest.
	maxBuffered = 16 << 20
)

// KeyOf returns the key in the cache for one that a caller has chosen. No caller can refer to the files of another.
func KeyOf(caller, key string) string { return fmt.Sprintf("%q %q", caller, key) }

// Reduce copies a tar archive with gzip, and leaves out the content of the files whose digests are cached.
func Reduce(to io.Writer, archive io.Reader, cached []string) error {
	isCached := make(map[string]bool, len(cached))
	for _, digest := range cached {
		isCached[digest] = true
	}
	buffered := bufio.NewWriterSize(to, 32<<10)                // gzip writes a few hundred bytes at a time
	packed, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
	var buffer bytes.Buffer
	err := rewrite(packed, archive, func(out *tar.Writer, h *tar.Header, content io.Reader) error {
		if len(cached) == 0 {
			return writeFile(out, h, content)
		}
		buffer.Reset()
		return reduceFile(out, h, content, isCached, &buffer)
	})
	if err != nil {
		return err
	}
	return cmp.Or(packed.Close(), buffered.Flush())
}

func reduceFile(out *tar.Writer, h *tar.Header, content io.Reader, isCached map[string]bool, buffer *bytes.Buffer) (err error) {
	sum := sha256.New()
	spool, spooled := io.Writer(buffer), io.Reader(buffer)
	if h.Size > maxBuffered {
		var f *os.File
		f, err = os.CreateTemp("", "skep-context-")
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
		spool, spooled = f, io.NewSectionReader(f, 0, h.Size)
	}
	if err := copyContent(io.MultiWriter(spool, sum), content); err != nil {
		return err
	}
	digest := hex.EncodeToString(sum.Sum(nil))
	if !isCached[digest] {
		return writeFile(out, h, spooled)
	}
	if h.PAXRecords == nil {
		h.PAXRecords = map[string]string{}
	}
	h.Size, h.PAXRecords[referenceRecord] = 0, digest
	return out.WriteHeader(h)
}

// rewrite copies a tar archive, and has each regular file written by a function.
func rewrite(to io.Writer, archive io.Reader, file func(out *tar.Writer, h *tar.Header, content io.Reader) error) error {
	for in, out := tar.NewReader(archive), tar.NewWriter(to); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err != nil {
			return err
		}
		h.Format = tar.FormatPAX
		if h.Typeflag == tar.TypeReg {
			err = file(out, h, in)
		} else {
			err = writeFile(out, h, in)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
}

func writeFile(out *tar.Writer, h *tar.Header, content io.Reader) error {
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	return copyContent(out, content)
}

var copyBuffers = sync.Pool{New: func() any { return new([32 << 10]byte) }} //nolint:gochecknoglobals // only a pool

// copyContent is [io.Copy] without a new buffer for each file.
func copyContent(to io.Writer, content io.Reader) error {
	buffer, _ := copyBuffers.Get().(*[32 << 10]byte)
	defer copyBuffers.Put(buffer)
	_, err := io.CopyBuffer(to, content, buffer[:])
	return err
}
