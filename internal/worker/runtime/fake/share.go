package fake

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	godigest "github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// ImageFile implements runtime.ImageSharer. An image of this runtime has one file, whose digest is that of
// its manifest but not of its bytes.
func (e *Engine) ImageFile(_ context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	d := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageManifest, Digest: godigest.Digest(file)}
	for _, img := range e.images {
		for _, have := range img.digests {
			if _, sum, _ := strings.Cut(have, "@"); sum != image || sum != file {
				continue
			}
			data, err := json.Marshal(savedImage{Ref: have, Script: img.script, Size: img.size, Config: img.config.Config})
			if err != nil {
				return d, nil, err
			}
			d.Size = int64(len(data))
			if offset < 0 || offset > d.Size {
				return d, nil, model.Errorf(model.Invalid, "file %s has %d bytes", file, d.Size)
			}
			return d, io.NopCloser(bytes.NewReader(data[offset:])), nil
		}
	}
	return d, nil, docker.NoSuchImage(image)
}

// LayerFile implements runtime.ImageSharer.
func (e *Engine) LayerFile(ctx context.Context, image, file string, offset int64) (ocispec.Descriptor, io.ReadCloser, error) {
	return e.ImageFile(ctx, image, file, offset)
}

// TakeImage implements runtime.ImageSharer.
func (e *Engine) TakeImage(ctx context.Context, ref string, from runtime.ImageSource, _ runtime.LayerSource) error {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return model.Errorf(model.Invalid, "invalid reference format")
	}
	pinned, ok := named.(reference.Digested)
	if !ok {
		return model.Errorf(model.Invalid, "image %s has no digest", ref)
	}
	_, r, err := from(ctx, pinned.Digest().String(), 0)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }() // only read from
	var s savedImage
	if err := json.NewDecoder(r).Decode(&s); err != nil {
		return model.Wrap(model.Internal, err, "read image of another node")
	}
	s.Ref = named.String()
	e.AddImage(Image(s))
	return nil
}

// PullVia implements runtime.ImageSharer. Images here have no layers.
func (e *Engine) PullVia(
	ctx context.Context, ref string, auth *registry.AuthConfig, _ runtime.LayerSource, progress func(runtime.Progress),
) error {
	return e.Pull(ctx, ref, "", auth, progress)
}

// LocalImage implements runtime.ImageSharer.
func (e *Engine) LocalImage(_ context.Context, ref string) (*registry.DistributionInspect, bool, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	img := e.findImage(ref)
	if img == nil || len(img.digests) == 0 {
		return nil, false, docker.NoSuchImage(ref)
	}
	_, sum, _ := strings.Cut(img.digests[0], "@")
	return &registry.DistributionInspect{
		Descriptor: img.descriptor(sum),
		Platforms:  []ocispec.Platform{{Architecture: "amd64", OS: "linux"}},
	}, img.pulled, nil
}

// PinImage implements runtime.ImageSharer. Images here never lose their digests.
func (e *Engine) PinImage(context.Context, string) error { return nil }

// KeepImages implements runtime.ImageSharer.
func (e *Engine) KeepImages(needed runtime.NeededImages) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.needed = needed
}
