package images

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/pkg/archive/compression"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/errdefs"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/pgzip"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/layertar"
	files "github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// importLevel is the gzip level of imported layers. They are compressed because nodes copy them to each other, and with
// gzip because every registry and version of Docker accepts it. They are 3 % larger than Docker's; with level 2, 13 %.
const importLevel = 5

// Up to importBlocks parts of importBlock bytes are compressed at once.
const importBlock, importBlocks = 1 << 20, 4

// Import makes an image of one layer from an archive of a file system, compressed or not, and returns its id. m.Base
// must be nil.
func (s *Store) Import(ctx context.Context, r io.Reader, m Made) (id string, err error) {
	began := time.Now()
	ctx, done, err := s.lease(s.ns(ctx))
	if err != nil {
		return "", err
	}
	defer func() { done(err) }()
	w, err := content.OpenWriter(ctx, s.cfg.Client.ContentStore(), content.WithRef("skep-import-"+rand.Text()))
	if err != nil {
		return "", fmt.Errorf("write layer: %w", err)
	}
	defer func() { _ = w.Close() }() // committed by then, or useless

	blob := bufio.NewWriterSize(w, 1<<20) // each write is a call to containerd
	diff, err := s.receiveLayer(ctx, r, blob)
	if errors.Is(err, tar.ErrHeader) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, gzip.ErrHeader) ||
		errors.Is(err, gzip.ErrChecksum) {
		return "", model.Errorf(model.Invalid, "read archive of a file system: %w", err)
	}
	if err != nil {
		return "", err
	}
	if err := blob.Flush(); err != nil {
		return "", fmt.Errorf("write layer: %w", err)
	}
	st, err := w.Status()
	if err != nil {
		return "", fmt.Errorf("write layer: %w", err)
	}
	layer := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayerGzip, Digest: w.Digest(), Size: st.Offset}
	err = w.Commit(ctx, layer.Size, layer.Digest, content.WithLabels(map[string]string{labels.LabelUncompressed: diff.String()}))
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return "", fmt.Errorf("write layer: %w", err)
	}
	id, err = s.assemble(ctx, m, layer, diff)
	if err != nil {
		return "", err
	}
	if i, err := s.Resolve(ctx, id); err == nil { // else it is for another platform
		return id, s.repairLayers(ctx, i, began, recheckOnRequest)
	}
	return id, nil
}

// receiveLayer unpacks an archive as a first layer while it writes it to blob, compressed with gzip. Unpacking the
// stored blob instead would take twice as long. It returns the digest of the uncompressed archive.
func (s *Store) receiveLayer(ctx context.Context, r io.Reader, blob io.Writer) (digest.Digest, error) {
	in := bufio.NewReader(r)
	head, _ := in.Peek(10) // the next read meets the error again
	zipped := compression.DetectCompression(head) == compression.Gzip
	r = in
	if zipped { // it is stored as it is
		r = io.TeeReader(in, blob)
	}
	plain, err := files.Decompress(r)
	if err != nil {
		return "", err
	}
	defer func() { _ = plain.Close() }() // only read from
	if zipped {
		return s.unpackStream(ctx, plain)
	}
	packer, err := pgzip.NewWriterLevel(blob, importLevel)
	if err != nil {
		return "", err
	}
	if err := packer.SetConcurrency(importBlock, importBlocks); err != nil {
		return "", err
	}
	diff, err := s.unpackStream(ctx, io.TeeReader(plain, packer))
	return diff, errors.Join(err, packer.Close())
}

// unpackStream makes the snapshot of a first layer from all of a tar archive, and returns the archive's digest.
func (s *Store) unpackStream(ctx context.Context, r io.Reader) (digest.Digest, error) {
	snapshots, key := s.cfg.Client.SnapshotService(s.cfg.Snapshotter), "skep-import-"+rand.Text()
	mounts, err := snapshots.Prepare(ctx, key, "")
	if err != nil {
		return "", fmt.Errorf("unpack new image: %w", err)
	}
	diff, size, err := layertar.Extract(ctx, files.Layers(mounts)[0], nil, r)
	if err == nil && size == 0 {
		err = model.Errorf(model.Invalid, "the archive of a file system is empty")
	}
	if err == nil {
		err = snapshots.Commit(ctx, diff.String(), key) // a first layer's chain ID is its digest
	}
	if err == nil {
		return diff, nil
	}
	_ = snapshots.Remove(context.WithoutCancel(ctx), key) // else it is collected after the lease has ended
	if errdefs.IsAlreadyExists(err) {
		return diff, nil
	}
	return "", fmt.Errorf("unpack new image: %w", err)
}
