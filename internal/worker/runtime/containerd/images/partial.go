package images

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
)

// An index often lists more platforms than are here: pulls and copies fetch one, and Docker's containerd image store saves
// the whole index with the content of one.

// ownManifest returns the entry of an index that containerd runs on this machine. Others may match too, as linux/386 does
// on linux/amd64.
func ownManifest(index *ocispec.Index) (own ocispec.Descriptor, found bool) {
	machine := platforms.Default()
	for _, m := range index.Manifests {
		if m.Platform != nil && !machine.Match(*m.Platform) {
			continue
		}
		if !found || m.Platform != nil && (own.Platform == nil || machine.Less(*m.Platform, *own.Platform)) {
			own, found = m, true
		}
	}
	return own, found
}

// checkPresent returns an error that names what this machine needs of an image, and its archive has not brought. A blob
// that is damaged is missing too, because it is stored under another digest.
func (s *Store) checkPresent(ctx context.Context, d ocispec.Descriptor) error {
	store := s.cfg.Client.ContentStore()
	if _, err := store.Info(ctx, d.Digest); errdefs.IsNotFound(err) {
		return model.Errorf(model.Invalid, "%s %s is missing from the archive, or damaged: save the image again, or pull it",
			blobKind(d), d.Digest)
	} else if err != nil {
		return fmt.Errorf("find %s: %w", blobKind(d), err)
	}
	if images.IsIndexType(d.MediaType) {
		return s.checkPlatformPresent(ctx, d)
	}
	children, err := images.Children(ctx, store, d)
	if err != nil {
		return model.Errorf(model.Invalid, "read %s %s: %w", blobKind(d), d.Digest, err)
	}
	for _, child := range children {
		if err := s.checkPresent(ctx, child); err != nil {
			return err
		}
	}
	return nil
}

// checkPlatformPresent is checkPresent for the entries of an index.
func (s *Store) checkPlatformPresent(ctx context.Context, d ocispec.Descriptor) error {
	index, err := s.index(ctx, d)
	if err != nil {
		return model.Errorf(model.Invalid, "%w", err)
	}
	own, found := ownManifest(index)
	if found {
		if _, err := s.cfg.Client.ContentStore().Info(ctx, own.Digest); !errdefs.IsNotFound(err) {
			return s.checkPresent(ctx, own)
		}
	}
	var others []string
	for _, m := range index.Manifests {
		if m.Platform != nil && m.Annotations[attestedAnnotation] == "" && s.complete(ctx, m) {
			others = append(others, platforms.Format(*m.Platform))
		}
	}
	has, machine := "", platforms.DefaultString()
	if len(others) > 0 {
		has = " (it has " + strings.Join(slices.Compact(others), ", ") + ")"
	}
	return model.Errorf(model.Invalid, "the archive lacks the image for this machine's platform %s%s: "+
		"pull the image for that platform, and save it again", machine, has)
}

func blobKind(d ocispec.Descriptor) string {
	switch {
	case images.IsLayerType(d.MediaType):
		return "layer"
	case images.IsConfigType(d.MediaType):
		return "configuration"
	default:
		return "manifest"
	}
}
