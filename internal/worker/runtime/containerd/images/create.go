package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/pkg/labels"
	"github.com/containerd/containerd/v2/pkg/rootfs"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
)

// Made describes an image that consists of one new layer and maybe those of another image.
type Made struct {
	// Name is a reference; empty gives it none.
	Name string
	// Base is the image below the new layer; nil for none.
	Base *Image
	// Platform is what it is for, as OS/ARCH[/VARIANT]; empty is that of Base or this machine.
	Platform string
	Config   dockerspec.DockerOCIImageConfig
	// Author, Comment and CreatedBy are for its history.
	Author, Comment, CreatedBy string
}

// CheckName reads the name that a new image is to have, and completes it. Empty is none.
func CheckName(name string) (string, error) {
	if name == "" {
		return "", nil
	}
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return "", model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	if _, ok := named.(reference.Digested); ok {
		return "", model.Errorf(model.Invalid, "refusing to create a tag with a digest reference")
	}
	return reference.TagNameOnly(named).String(), nil
}

// Commit makes an image whose new layer is what the snapshot of a container has changed, and returns its id.
func (s *Store) Commit(ctx context.Context, snapshot string, m Made) (id string, err error) {
	ctx, done, err := s.lease(s.ns(ctx))
	if err != nil {
		return "", err
	}
	defer func() { done(err) }()
	if m.Base != nil {
		if err := s.checkLayers(ctx, m.Base); err != nil {
			return "", err
		}
	}
	layer, err := rootfs.CreateDiff(ctx, snapshot, s.cfg.Client.SnapshotService(s.cfg.Snapshotter), s.cfg.Client.DiffService())
	if err != nil {
		return "", fmt.Errorf("save the changes of a container as a layer: %w", err)
	}
	info, err := s.cfg.Client.ContentStore().Info(ctx, layer.Digest)
	if err != nil {
		return "", fmt.Errorf("find new layer: %w", err)
	}
	return s.assemble(ctx, m, layer, digest.Digest(info.Labels[labels.LabelUncompressed]))
}

// assemble puts an image together, unpacks and names it.
func (s *Store) assemble(ctx context.Context, m Made, layer ocispec.Descriptor, diff digest.Digest) (string, error) {
	cfg, err := m.config(diff)
	if err != nil {
		return "", err
	}
	manifest := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	if m.Base != nil {
		manifest.Layers = slices.Clone(m.Base.manifest.Layers)
	}
	manifest.Layers = append(manifest.Layers, layer)
	manifest.Config, err = s.writeJSON(ctx, ocispec.MediaTypeImageConfig, cfg)
	if err != nil {
		return "", err
	}
	target, err := s.writeJSON(ctx, ocispec.MediaTypeImageManifest, manifest)
	if err != nil {
		return "", err
	}
	store := s.cfg.Client.ContentStore()
	if err := images.Walk(ctx, images.SetChildrenLabels(store, images.ChildrenHandler(store)), target); err != nil {
		return "", fmt.Errorf("keep layers of new image: %w", err)
	}
	name := m.Name
	if name == "" {
		name = danglingName + "@" + target.Digest.String()
	}
	img := ctd.NewImageWithPlatform(s.cfg.Client, images.Image{Name: name, Target: target}, platforms.Only(cfg.Platform))
	if err := img.Unpack(ctx, s.cfg.Snapshotter); err != nil {
		return "", fmt.Errorf("unpack new image: %w", err)
	}
	return manifest.Config.Digest.String(), s.Built(ctx, name, target)
}

// config returns the configuration of the image.
func (m Made) config(diff digest.Digest) (*dockerspec.DockerOCIImage, error) {
	out := &dockerspec.DockerOCIImage{Image: ocispec.Image{Platform: platforms.DefaultSpec()}}
	if m.Base != nil {
		out.Image = m.Base.Config.Image
	}
	if m.Platform != "" {
		p, err := wantedPlatform(m.Platform)
		if err != nil {
			return nil, err
		}
		out.Platform = p
	}
	now := time.Now().UTC()
	out.Created, out.Author, out.Config = &now, m.Author, m.Config
	out.RootFS = ocispec.RootFS{Type: "layers", DiffIDs: append(slices.Clone(out.RootFS.DiffIDs), diff)}
	out.History = append(slices.Clone(out.History),
		ocispec.History{Created: &now, CreatedBy: m.CreatedBy, Author: m.Author, Comment: m.Comment})
	return out, nil
}

// writeJSON stores a document of an image.
func (s *Store) writeJSON(ctx context.Context, mediaType string, v any) (ocispec.Descriptor, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return ocispec.Descriptor{}, fmt.Errorf("encode new image: %w", err)
	}
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(b), Size: int64(len(b))}
	err = content.WriteBlob(ctx, s.cfg.Client.ContentStore(), "skep-made-"+d.Digest.String(), bytes.NewReader(b), d)
	if err != nil && !errors.Is(err, errdefs.ErrAlreadyExists) {
		return d, fmt.Errorf("write new image: %w", err)
	}
	return d, nil
}
