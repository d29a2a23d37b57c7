package archive

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"errors"
	"io"

	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/klauspost/compress/gzip"
	"github.com/ulikunitz/xz"

	"github.com/skep-dev/skep/internal/core/model"
)

// Decompress returns the contents of an archive that is uncompressed or compressed with gzip, bzip2, xz or zstd.
// The caller must close the result.
func Decompress(r io.Reader) (io.ReadCloser, error) {
	buffered := bufio.NewReaderSize(r, 32<<10)
	head, err := buffered.Peek(10)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, model.Wrap(model.Invalid, err, "read archive")
	}
	err = nil // an archive may be short
	var out io.ReadCloser
	switch {
	// A block of bzip2 begins with the digits of pi. A tar archive may begin with the name BZh1 as well.
	case len(head) == 10 && bytes.HasPrefix(head, []byte("BZh")) && bytes.HasPrefix(head[4:], []byte{0x31, 0x41, 0x59, 0x26, 0x53, 0x59}):
		out = io.NopCloser(bzip2.NewReader(buffered))
	case bytes.HasPrefix(head, []byte{0xfd, '7', 'z', 'X', 'Z', 0}):
		var plain *xz.Reader
		plain, err = xz.NewReader(buffered)
		if err == nil {
			out = io.NopCloser(plain)
		}
	case compression.DetectCompression(head) == compression.Gzip: // faster than the standard library's, which containerd uses
		out, err = gzip.NewReader(buffered)
	default:
		out, err = compression.DecompressStream(buffered)
	}
	if err != nil {
		return nil, model.Wrap(model.Invalid, err, "read archive")
	}
	return out, nil
}
