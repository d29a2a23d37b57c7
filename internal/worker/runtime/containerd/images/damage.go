package images

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
)

// damagedError reports that an image blob does not match its digest.
type damagedError struct {
	digest digest.Digest
	cause  error
}

func (d *damagedError) Error() string {
	return fmt.Sprintf("the file %s of the image is damaged: %v", d.digest, d.cause)
}

func (d *damagedError) Unwrap() error { return d.cause }

var errChanged = errors.New("its digest does not match")

// intact reads small image blobs and verifies their digests, which containerd does only on ingest.
type intact struct{ content.Provider }

// wholeFile is a blob that has been read and verified.
type wholeFile struct{ *bytes.Reader }

func (wholeFile) Close() error { return nil }

// ReaderAt implements content.Provider. It returns a damagedError if containerd lists the blob but its content is
// missing or corrupt.
func (p intact) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	r, err := p.Provider.ReaderAt(ctx, d)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }() // only read from
	if r.Size() > maxMetadata {
		return nil, model.Errorf(model.Invalid, "%s has %d bytes, which is too large for image metadata", d.Digest, r.Size())
	}
	var b bytes.Buffer
	if err := readDigested(r, d.Digest, &b); err != nil {
		return nil, err
	}
	return wholeFile{bytes.NewReader(b.Bytes())}, nil
}

// readDigested copies a file of an image and compares it with its digest.
func readDigested(r content.ReaderAt, want digest.Digest, to io.Writer) error {
	verifier := want.Verifier()
	n, err := io.CopyBuffer(io.MultiWriter(to, verifier), io.NewSectionReader(r, 0, r.Size()), make([]byte, min(r.Size()+1, 1<<20)))
	switch {
	case err == nil && n == r.Size() && verifier.Verified():
		return nil
	case err == nil:
		return &damagedError{want, errChanged}
	case errors.Is(err, io.ErrUnexpectedEOF), errdefs.IsNotFound(err), errdefs.IsOutOfRange(err):
		return &damagedError{want, err}
	default:
		return fmt.Errorf("read %s: %w", want, err)
	}
}

// dropDamaged removes a corrupt image so that it is fetched again; containerd does not refetch a blob that it
// still lists. Containers of the image keep their file systems. After the removal it returns a NotFound error.
func (s *Store) dropDamaged(ctx context.Context, target ocispec.Descriptor, damage *damagedError) error {
	if err := s.cfg.Client.ContentStore().Delete(ctx, damage.digest); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("remove damaged file of an image: %w", err)
	}
	store := s.cfg.Client.ImageService()
	named, err := store.List(ctx, "target.digest=="+target.Digest.String())
	if err != nil {
		return fmt.Errorf("find names of a damaged image: %w", err)
	}
	for _, img := range named {
		if err := store.Delete(ctx, img.Name, images.SynchronousDelete()); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove damaged image %s: %w", img.Name, err)
		}
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "damaged image removed: pull or load it again unless a service does",
			slog.String("image", img.Name), slog.Any("error", damage))
	}
	s.noteChange()
	return model.Wrap(model.NotFound, damage, "No such image")
}

// checkLayers verifies the layer blobs of an image. Containers use the unpacked snapshots, but save and push need
// the blobs. A corrupt blob is deleted so that it can be fetched again.
func (s *Store) checkLayers(ctx context.Context, i *Image) error {
	store := s.blobs(ctx)
	for _, layer := range i.manifest.Layers {
		r, err := store.ReaderAt(ctx, layer)
		if err == nil {
			err = errors.Join(readDigested(r, layer.Digest, io.Discard), r.Close())
		}
		if _, damaged := errors.AsType[*damagedError](err); damaged {
			err = errors.Join(err, store.Delete(ctx, layer.Digest), s.CollectGarbage(ctx))
		}
		if err != nil {
			return fmt.Errorf("layer %s is missing or damaged: load the image again, or remove it and pull it: %w", layer.Digest.Encoded()[:12], err)
		}
	}
	return nil
}
