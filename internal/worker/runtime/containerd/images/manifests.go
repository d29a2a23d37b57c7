package images

import (
	"context"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/moby/moby/api/types/image"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// attestedAnnotation is on an attestation in an index, and has the digest of the manifest that it describes.
const attestedAnnotation = "vnd.docker.reference.digest"

// ImageManifests implements runtime.Images.
func (s *Store) ImageManifests(ctx context.Context) (map[string][]image.ManifestSummary, error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return nil, err
	}
	users := s.cfg.Users()
	out := map[string][]image.ManifestSummary{}
	for id, n := range all {
		for _, d := range s.manifestsOf(ctx, n.Image) {
			out[id] = append(out[id], s.summary(ctx, n.Image, d, users[id]))
		}
	}
	return out, nil
}

// manifestsOf returns the entries of an image's index, or its only manifest.
func (s *Store) manifestsOf(ctx context.Context, i *Image) []ocispec.Descriptor {
	if images.IsIndexType(i.target.MediaType) {
		if index, err := s.index(ctx, i.target); err == nil {
			return index.Manifests
		}
	}
	return []ocispec.Descriptor{{MediaType: i.target.MediaType, Digest: i.target.Digest, Size: i.target.Size, Platform: &i.Config.Platform}}
}

// contentOf returns the value of runtime.ContentAnnotation for the manifests of an image.
func contentOf(manifests []ocispec.Descriptor) string {
	var runnable []string
	for _, m := range manifests {
		if m.Annotations[attestedAnnotation] == "" {
			runnable = append(runnable, m.Digest.String())
		}
	}
	slices.Sort(runnable)
	return digest.FromString(strings.Join(runnable, " ")).String()
}

// summary describes one manifest of an image.
func (s *Store) summary(ctx context.Context, i *Image, d ocispec.Descriptor, users []User) image.ManifestSummary {
	m := image.ManifestSummary{ID: d.Digest.String(), Descriptor: d, Kind: image.ManifestKindUnknown, Available: s.complete(ctx, d)}
	own := false // it is the manifest that containers here run
	if m.Available {
		m.Size.Content = d.Size
		files, _ := images.Children(ctx, s.cfg.Client.ContentStore(), d) // complete has just read them
		for _, f := range files {
			m.Size.Content += f.Size
			own = own || f.Digest.String() == i.ID
		}
	}
	m.Size.Total = m.Size.Content
	switch attested := d.Annotations[attestedAnnotation]; {
	case attested != "":
		m.Kind, m.AttestationData = image.ManifestKindAttestation, &image.AttestationProperties{For: digest.Digest(attested)}
	case own:
		m.Kind, m.ImageData = image.ManifestKindImage, &image.ImageProperties{Platform: i.Config.Platform, Containers: []string{}}
		m.ImageData.Size.Unpacked = max(0, s.size(ctx, i))
		m.Size.Total += m.ImageData.Size.Unpacked
		for _, u := range users {
			m.ImageData.Containers = append(m.ImageData.Containers, u.ID)
		}
	case d.Platform != nil:
		m.Kind, m.ImageData = image.ManifestKindImage, &image.ImageProperties{Platform: *d.Platform, Containers: []string{}}
	}
	return m
}
