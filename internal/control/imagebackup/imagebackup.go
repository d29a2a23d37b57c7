// Package imagebackup stores images in a restic repository, and reads them back as archives. It keeps no state between
// calls, and needs no disk space.
//
// Each large layer is a snapshot of its own, which all images with that layer share. An image is a snapshot of an OCI
// layout with its other blobs. That is stored last, and its tags name the snapshots of its layers, so a layer that no
// image names may be incomplete, and is never used.
package imagebackup

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/platform/restic"
)

const (
	// ImageTag has the digest of an image. In the snapshots of the swarm's state, it has NAME@DIGEST, or only @DIGEST
	// for an image of an earlier release, which the target may lack.
	ImageTag = "image"
	// layerTag has DIGEST/SIZE/SNAPSHOT for each layer of an image that is a snapshot of its own, and blobTag the digest of
	// that.
	layerTag = "layer"
	blobTag  = "blob"
	bytesTag = "bytes"

	layoutFile = "image.tar"
	blobFile   = "blob"
	// nameAnnotation has the name that an image gets when its archive is loaded.
	nameAnnotation = "io.containerd.image.name"
)

// layer is a layer that is a snapshot of its own.
type layer struct {
	digest   digest.Digest
	size     int64
	snapshot string // may be only a prefix
}

func (l layer) tag() string {
	return fmt.Sprintf("%s=%s/%d/%s", layerTag, l.digest, l.size, l.snapshot)
}

func (l layer) is(s backups.Snapshot) bool { return strings.HasPrefix(s.ID, l.snapshot) }

func layersOf(image backups.Snapshot) (list []layer) {
	for _, value := range image.Values(layerTag) {
		if parts := strings.Split(value, "/"); len(parts) == 3 && digest.Digest(parts[0]).Validate() == nil && parts[2] != "" {
			size, _ := strconv.ParseInt(parts[1], 10, 64) // with a wrong size, Archive fails
			list = append(list, layer{digest.Digest(parts[0]), size, parts[2]})
		}
	}
	return list
}

// Find returns the newest snapshot of an image that a swarm has stored, and whose layers are all there, and the image's
// size. The ID is "" if there is none.
func Find(all []backups.Snapshot, swarmID, imageDigest string) (_ backups.Snapshot, size uint64) {
	for _, s := range slices.Backward(all) {
		isMissing := func(l layer) bool { return !slices.ContainsFunc(all, l.is) }
		if isOf(s, swarmID) && slices.Contains(s.Values(ImageTag), imageDigest) && !slices.ContainsFunc(layersOf(s), isMissing) {
			size, _ = strconv.ParseUint(strings.Join(s.Values(bytesTag), ""), 10, 64) // zero if a user has removed the tag
			return s, size
		}
	}
	return backups.Snapshot{}, 0
}

func isOf(s backups.Snapshot, swarmID string) bool {
	return slices.Contains(s.Values(backups.SwarmTag), swarmID)
}

// Unneeded returns the IDs of a swarm's snapshots that belong to none of the images with some digests.
func Unneeded(all []backups.Snapshot, swarmID string, digests []string) (ids []string) {
	var needed []layer
	for _, d := range digests {
		if image, _ := Find(all, swarmID, d); image.ID != "" {
			needed = append(append(needed, layersOf(image)...), layer{snapshot: image.ID})
		}
	}
	for _, s := range all {
		if isOf(s, swarmID) && !slices.ContainsFunc(needed, func(l layer) bool { return l.is(s) }) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// Archive writes a stored image as an archive in the OCI layout, under a name. It leaves out the large layers of the
// images that the reader has.
func Archive(
	ctx context.Context, repo *restic.Repository, image backups.Snapshot, name string, has []backups.Snapshot, to io.Writer,
) error {
	var layout bytes.Buffer
	if err := repo.Dump(ctx, image.ID, "/"+layoutFile, &layout); err != nil {
		return err
	}
	out := tar.NewWriter(to)
	for in := tar.NewReader(&layout); ; {
		header, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("read snapshot %.8s: %w", image.ID, err)
		}
		data, err := io.ReadAll(in)
		if err == nil && header.Name == ocispec.ImageIndexFile {
			data, err = named(data, name)
		}
		if err != nil {
			return fmt.Errorf("read snapshot %.8s: %w", image.ID, err)
		}
		if err := addFile(out, header.Name, data); err != nil {
			return err
		}
	}
	isPresent := map[digest.Digest]bool{}
	for _, other := range has {
		for _, l := range layersOf(other) {
			isPresent[l.digest] = true
		}
	}
	for _, l := range layersOf(image) {
		if isPresent[l.digest] {
			continue
		}
		if err := out.WriteHeader(&tar.Header{Name: blobPath(l.digest), Mode: 0o444, Size: l.size}); err != nil {
			return err
		}
		if err := repo.Dump(ctx, l.snapshot, "/"+blobFile, out); err != nil {
			return err
		}
	}
	return out.Close()
}

// named returns the index of a layout with a name for its image.
func named(data []byte, name string) ([]byte, error) {
	var index ocispec.Index
	if err := json.Unmarshal(data, &index); err != nil {
		return nil, err
	}
	for i := range index.Manifests {
		index.Manifests[i].Annotations = map[string]string{nameAnnotation: name}
	}
	return json.Marshal(index)
}

func blobPath(d digest.Digest) string {
	return ocispec.ImageBlobsDir + "/" + d.Algorithm().String() + "/" + d.Encoded()
}

func addFile(to *tar.Writer, name string, data []byte) error {
	if err := to.WriteHeader(&tar.Header{Name: name, Mode: 0o444, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err := to.Write(data)
	return err
}
