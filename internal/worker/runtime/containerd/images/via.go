package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// parsePinned parses a reference with a digest.
func parsePinned(ref string) (reference.Canonical, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	pinned, ok := named.(reference.Canonical)
	if !ok {
		return nil, model.Errorf(model.Invalid, "image %s has no digest", ref)
	}
	return pinned, nil
}

// download is the resolver of one pull or copy. It opens layers through via, if that is not nil, and lets LayerFile
// serve them until the image has its name.
type download struct {
	remotes.Resolver

	store *Store
	image digest.Digest
	via   runtime.LayerSource

	mu     sync.Mutex
	blobs  []ocispec.Descriptor // all that were requested
	layers []*incoming
}

// Fetcher implements remotes.Resolver.
func (d *download) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	origin, err := d.Resolver.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, blob ocispec.Descriptor) (io.ReadCloser, error) {
		d.mu.Lock()
		d.blobs = append(d.blobs, blob)
		d.mu.Unlock()
		if d.via == nil || !images.IsLayerType(blob.MediaType) {
			return origin.Fetch(ctx, blob)
		}
		return &layerFile{in: d.offer(blob), lazyFile: lazyFile{open: func(offset int64) (io.ReadCloser, error) {
			return d.via(ctx, blob, offset, func(offset int64) (io.ReadCloser, error) { return fetchAt(ctx, origin, blob, offset) })
		}}}, nil
	}), nil
}

// offer makes a layer available to LayerFile.
func (d *download) offer(layer ocispec.Descriptor) *incoming {
	in := newIncoming(d.store.cfg.TempDir, layer)
	d.mu.Lock()
	d.layers = append(d.layers, in)
	d.mu.Unlock()
	d.store.mu.Lock()
	defer d.store.mu.Unlock()
	d.store.incoming[layerOf{d.image, layer.Digest}] = in
	return in
}

// end withdraws the offered layers. After a digest mismatch it discards the partial blobs, which the next attempt would
// otherwise resume.
func (d *download) end(ctx context.Context, err error) {
	d.mu.Lock()
	blobs, layers := d.blobs, d.layers
	d.mu.Unlock()
	d.store.mu.Lock()
	maps.DeleteFunc(d.store.incoming, func(_ layerOf, in *incoming) bool { return slices.Contains(layers, in) })
	d.store.mu.Unlock()
	if errdefs.IsFailedPrecondition(err) {
		for _, blob := range blobs {
			_ = d.store.cfg.Client.ContentStore().Abort(ctx, remotes.MakeRefKey(ctx, blob)) // fails for blobs that are complete
		}
	}
}

// fetchAt opens a blob at an offset.
func fetchAt(ctx context.Context, from remotes.Fetcher, blob ocispec.Descriptor, offset int64) (io.ReadCloser, error) {
	r, err := from.Fetch(ctx, blob)
	if err != nil || offset == 0 {
		return r, err
	}
	if seeker, ok := r.(io.Seeker); ok {
		_, err = seeker.Seek(offset, io.SeekStart)
	} else {
		_, err = io.CopyN(io.Discard, r, offset)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("resume %s: %w", blob.Digest, err), r.Close())
	}
	return r, nil
}

// layerFile passes what is read from it to an incoming layer. containerd closes it after it has stored the layer.
type layerFile struct {
	lazyFile

	in *incoming
}

func (f *layerFile) Read(p []byte) (int, error) {
	offset := f.offset
	n, err := f.lazyFile.Read(p)
	f.in.write(p[:n], offset)
	return n, err
}

func (f *layerFile) Close() error {
	f.in.end()
	return f.lazyFile.Close()
}

// lazyFile is opened by the first Read, at the offset that Seek chose.
type lazyFile struct {
	open   func(offset int64) (io.ReadCloser, error)
	offset int64
	r      io.ReadCloser
}

// Seek implements [io.Seeker] for a file of which nothing was read, from its start.
func (f *lazyFile) Seek(offset int64, whence int) (int64, error) {
	if f.r != nil || whence != io.SeekStart {
		return 0, errors.New("a file from another node can only be read sequentially")
	}
	f.offset = offset
	return offset, nil
}

func (f *lazyFile) Read(p []byte) (int, error) {
	if f.r == nil {
		r, err := f.open(f.offset)
		if err != nil {
			return 0, err
		}
		f.r = r
	}
	n, err := f.r.Read(p)
	f.offset += int64(n)
	return n, err
}

func (f *lazyFile) Close() error {
	if f.r == nil {
		return nil
	}
	return f.r.Close()
}
