package imagebackup

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/restic"
)

const (
	// smallLayer is the size up to which a layer is stored with the metadata. Each run of restic takes half a second.
	smallLayer = 128 << 10
	// maxLayout bounds the blobs of an image that are held in memory, and maxBlobs the number of all. A node may send
	// anything.
	maxLayout = 64 << 20
	maxBlobs  = 1000
)

// Source writes a blob of one image, and returns its media type. The error is of kind NotFound if it lacks the blob.
type Source func(ctx context.Context, blob digest.Digest, to io.Writer) (mediaType string, _ error)

// storing is one call of Store.
type storing struct {
	repo    *restic.Repository
	from    Source
	swarmID string
	// known are the layers that the repository has, and layers those of this image.
	known, layers []layer
	seen          []digest.Digest
	layout        *tar.Writer
	layoutSize    int
}

// Store adds an image to a repository that has some snapshots. It reads only the layers that the swarm has not stored yet.
func Store(ctx context.Context, repo *restic.Repository, all []backups.Snapshot, swarmID string, image digest.Digest, from Source) error {
	var layout bytes.Buffer
	s := &storing{repo: repo, from: from, swarmID: swarmID, layout: tar.NewWriter(&layout)}
	for _, snapshot := range all {
		for _, l := range layersOf(snapshot) {
			if isOf(snapshot, swarmID) && slices.ContainsFunc(all, l.is) {
				s.known = append(s.known, l)
			}
		}
	}
	root, err := s.addSmall(ctx, image, true)
	if err != nil {
		return err
	}
	index, err := json.Marshal(ocispec.Index{Versioned: specs.Versioned{SchemaVersion: 2}, Manifests: []ocispec.Descriptor{root}})
	err = errors.Join(err, addFile(s.layout, ocispec.ImageIndexFile, index),
		addFile(s.layout, ocispec.ImageLayoutFile, []byte(`{"imageLayoutVersion":"1.0.0"}`)), s.layout.Close())
	if err != nil {
		return err
	}
	tags, size := []string{backups.SwarmTag + "=" + swarmID, ImageTag + "=" + image.String()}, int64(layout.Len())
	for _, l := range s.layers {
		tags, size = append(tags, l.tag()), size+l.size
	}
	_, err = repo.Backup(ctx, restic.Source{Stream: &layout, Name: layoutFile}, append(tags, bytesTag+"="+strconv.FormatInt(size, 10)))
	return err
}

// addSmall adds a blob to the layout, and if it is an index or a manifest, the blobs that it lists.
func (s *storing) addSmall(ctx context.Context, blob digest.Digest, isList bool) (d ocispec.Descriptor, err error) {
	data := &boundedBuffer{room: maxLayout - s.layoutSize}
	d.MediaType, err = s.read(ctx, blob, data)
	if err != nil {
		return d, err
	}
	d.Digest, d.Size, s.layoutSize = blob, int64(len(data.bytes)), s.layoutSize+len(data.bytes)
	if err := addFile(s.layout, blobPath(blob), data.bytes); err != nil || !isList {
		return d, err
	}
	var list struct {
		Manifests []ocispec.Descriptor `json:"manifests"`
		Config    *ocispec.Descriptor  `json:"config"`
		Layers    []ocispec.Descriptor `json:"layers"`
	}
	if err := json.Unmarshal(data.bytes, &list); err != nil {
		return d, fmt.Errorf("read %s: %w", blob, err)
	}
	if list.Config != nil {
		list.Layers = append(list.Layers, *list.Config)
	}
	for i, child := range slices.Concat(list.Manifests, list.Layers) {
		// A node sends the first blob only if it has all of its own platform. It may lack those of others.
		if err := s.add(ctx, child, i < len(list.Manifests)); err != nil && model.KindOf(err) != model.NotFound {
			return d, err
		}
	}
	return d, nil
}

func (s *storing) add(ctx context.Context, d ocispec.Descriptor, isList bool) error {
	if slices.Contains(s.seen, d.Digest) {
		return nil
	}
	s.seen = append(s.seen, d.Digest)
	if len(s.seen) > maxBlobs {
		return fmt.Errorf("the image has more than %d blobs", maxBlobs)
	}
	if isList || d.Size <= smallLayer {
		_, err := s.addSmall(ctx, d.Digest, isList)
		return err
	}
	if i := slices.IndexFunc(s.known, func(l layer) bool { return l.digest == d.Digest }); i >= 0 {
		s.layers = append(s.layers, s.known[i])
		return nil
	}
	out, in := io.Pipe()
	read := make(chan error, 1)
	go func() {
		_, err := s.read(ctx, d.Digest, in)
		read <- err
		_ = in.Close() // it never fails
	}()
	tags := []string{backups.SwarmTag + "=" + s.swarmID, blobTag + "=" + d.Digest.String()}
	stored, err := s.repo.Backup(ctx, restic.Source{Stream: out, Name: blobFile}, tags)
	_ = out.Close() // it never fails
	readErr := <-read
	if model.KindOf(readErr) == model.NotFound {
		return readErr
	}
	if err := cmp.Or(err, readErr); err != nil {
		return model.Errorf(model.Internal, "store layer %s: %v", d.Digest, err)
	}
	s.layers = append(s.layers, layer{d.Digest, int64(stored.Bytes), stored.ID})
	return nil
}

// read writes a blob, and verifies it.
func (s *storing) read(ctx context.Context, blob digest.Digest, to io.Writer) (mediaType string, _ error) {
	if err := blob.Validate(); err != nil {
		return "", fmt.Errorf("read blob %.80q: %w", blob, err)
	}
	verifier := blob.Verifier()
	mediaType, err := s.from(ctx, blob, io.MultiWriter(to, verifier))
	if err == nil && !verifier.Verified() {
		err = fmt.Errorf("blob %s does not match its digest", blob)
	}
	return mediaType, err
}

// boundedBuffer keeps up to room bytes.
type boundedBuffer struct {
	bytes []byte
	room  int
}

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(b.bytes)+len(p) > b.room {
		return 0, errors.New("the metadata of the image is too large")
	}
	b.bytes = append(b.bytes, p...)
	return len(p), nil
}
