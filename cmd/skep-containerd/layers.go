package main

import (
	"bufio"
	"context"
	"io"
	"os/exec"

	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/typeurl/v2"
	"github.com/klauspost/compress/gzip"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/platform/readahead"
)

// compressedLayers is a [diff.Handler] that replaces containerd's own for compressed layers. It decodes gzip faster,
// and does so while containerd writes the files.
func compressedLayers(ctx context.Context, mediaType string) (diff.StreamProcessorInit, bool) {
	if kind, err := images.DiffCompression(ctx, mediaType); err != nil || kind == "" {
		return nil, false
	}
	return func(_ context.Context, blob diff.StreamProcessor, _ map[string]typeurl.Any) (diff.StreamProcessor, error) {
		decoder, err := decompress(blob)
		if err != nil {
			return nil, err
		}
		return &layer{readahead.New(decoder), decoder}, nil
	}, true
}

// decompress goes by the content, as containerd does: Docker's media types claim gzip for any layer.
func decompress(blob io.Reader) (io.ReadCloser, error) {
	in := bufio.NewReaderSize(blob, 128<<10)
	head, _ := in.Peek(10) // the decoder meets the error again
	// containerd runs igzip where it is installed, which is faster still.
	if _, err := exec.LookPath("igzip"); err == nil || compression.DetectCompression(head) != compression.Gzip {
		return compression.DecompressStream(in)
	}
	return gzip.NewReader(in)
}

// layer is the tar archive in a blob.
type layer struct {
	*readahead.Reader

	decoder io.Closer
}

// MediaType implements [diff.StreamProcessor].
func (*layer) MediaType() string { return ocispec.MediaTypeImageLayer }

// Close implements [diff.StreamProcessor].
func (l *layer) Close() error {
	_ = l.Reader.Close() // it cannot fail
	return l.decoder.Close()
}
