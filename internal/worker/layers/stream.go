package layers

import (
	"context"
	"errors"
	"io"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// partSize is the most data in one message.
const partSize = 256 << 10

// Send sends a file of an image: a part that describes it, then its data. send must not keep a part's data.
func Send(ctx context.Context, d ocispec.Descriptor, r io.Reader, send func(*skepv1.ImageFilePart) error) error {
	if err := send(&skepv1.ImageFilePart{MediaType: d.MediaType, Size: d.Size}); err != nil {
		return err
	}
	for buf := make([]byte, min(max(d.Size, 1), partSize)); ctx.Err() == nil; {
		n, err := io.ReadFull(r, buf)
		if n > 0 {
			if err := send(&skepv1.ImageFilePart{Data: buf[:n]}); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// Receive reads what Send sends. next returns the next part. Closing the reader, or an error, calls cancel.
func Receive(next func() (*skepv1.ImageFilePart, error), cancel func()) (ocispec.Descriptor, io.ReadCloser, error) {
	head, err := next()
	if err != nil {
		cancel()
		return ocispec.Descriptor{}, nil, wire.FromStream(err)
	}
	return ocispec.Descriptor{MediaType: head.GetMediaType(), Size: head.GetSize()}, &parts{next: next, cancel: cancel}, nil
}

// parts reads the data of a file's parts.
type parts struct {
	next   func() (*skepv1.ImageFilePart, error)
	cancel func()
	rest   []byte
}

func (f *parts) Read(p []byte) (int, error) {
	for len(f.rest) == 0 {
		part, err := f.next()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, wire.FromStream(err)
		}
		f.rest = part.GetData()
	}
	n := copy(p, f.rest)
	f.rest = f.rest[n:]
	return n, nil
}

func (f *parts) Close() error {
	f.cancel()
	return nil
}
