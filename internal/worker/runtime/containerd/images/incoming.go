package images

import (
	"context"
	"io"
	"os"
	"sync"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
)

// layerOf names a layer of one image.
type layerOf struct{ image, layer digest.Digest }

// incoming is a layer that this node is downloading, or has downloaded for an image that has no name yet. Other nodes
// can read it while it arrives. containerd offers no access to a partial blob, so the bytes are also written to a
// temporary file until the download ends.
type incoming struct {
	layer ocispec.Descriptor

	mu      sync.RWMutex
	file    *os.File // nil if it could not be written, and after the download
	size    int64    // of file
	ended   bool
	changed chan struct{} // closed and replaced when size or ended changes
}

// LayerFile implements runtime.ImageSharer.
func (s *Store) LayerFile(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
	s.mu.Lock()
	in := s.incoming[layerOf{digest.Digest(image), digest.Digest(file)}]
	s.mu.Unlock()
	if in == nil {
		return s.ImageFile(ctx, image, file, offset)
	}
	if err := checkOffset(in.layer, offset); err != nil {
		return ocispec.Descriptor{}, nil, err
	}
	ctx = s.ns(ctx)
	return in.layer, &incomingReader{ctx: ctx, in: in, store: s.blobs(ctx), offset: offset}, nil
}

// newIncoming starts a download. Without its temporary file in dir, readers wait until it has ended.
func newIncoming(dir string, layer ocispec.Descriptor) *incoming {
	in := &incoming{layer: layer, changed: make(chan struct{})}
	if f, err := os.CreateTemp(dir, "layer-"); err == nil {
		_ = os.Remove(f.Name()) // the space is freed on close, also after a crash
		in.file = f
	}
	return in
}

// write adds the bytes that arrived for an offset.
func (in *incoming) write(p []byte, offset int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.file == nil || len(p) == 0 {
		return
	}
	if offset != in.size { // a resumed download lacks its start
		in.dropFile()
		return
	}
	if _, err := in.file.Write(p); err != nil { // the download itself needs the space more
		in.dropFile()
		return
	}
	in.size += int64(len(p))
	in.wake()
}

// end marks the end of the download. If it succeeded, the layer is in the content store.
func (in *incoming) end() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.dropFile()
	in.ended = true
	in.wake()
}

func (in *incoming) dropFile() {
	if in.file != nil {
		_ = in.file.Close() // its content is not needed
	}
	in.file, in.size = nil, 0
}

func (in *incoming) wake() {
	close(in.changed)
	in.changed = make(chan struct{})
}

// readAt waits for bytes at an offset and reads them. It returns zero and no error once the download has ended.
func (in *incoming) readAt(ctx context.Context, p []byte, offset int64) (int, error) {
	for {
		in.mu.RLock()
		if offset < in.size {
			defer in.mu.RUnlock()
			return in.file.ReadAt(p[:min(int64(len(p)), in.size-offset)], offset)
		}
		ended, changed := in.ended, in.changed
		in.mu.RUnlock()
		if ended {
			return 0, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// incomingReader reads an incoming layer: from the download while it lasts, then from the content store.
type incomingReader struct {
	ctx    context.Context //nolint:containedctx // Read has no parameter for it
	in     *incoming
	store  content.Provider
	offset int64
	stored content.ReaderAt // nil during the download
}

func (r *incomingReader) Read(p []byte) (n int, err error) {
	defer func() { r.offset += int64(n) }()
	if r.offset >= r.in.layer.Size {
		return 0, io.EOF
	}
	if r.stored == nil {
		if n, err := r.in.readAt(r.ctx, p, r.offset); n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
		stored, err := r.store.ReaderAt(r.ctx, r.in.layer)
		if err != nil {
			return 0, model.Wrap(model.NotFound, err, "this node's own download of the layer failed")
		}
		r.stored = stored
	}
	return r.stored.ReadAt(p[:min(int64(len(p)), r.in.layer.Size-r.offset)], r.offset)
}

func (r *incomingReader) Close() error {
	if r.stored == nil {
		return nil
	}
	return r.stored.Close()
}
