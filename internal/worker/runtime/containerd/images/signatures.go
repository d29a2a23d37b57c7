package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
)

const (
	// maxSignatureFile bounds each file that is read to find signatures.
	maxSignatureFile = 256 << 10
	// maxSignatureRequests bounds how many such files are read for one image.
	maxSignatureRequests = 256
	manifestTypes        = ocispec.MediaTypeImageManifest + ", application/vnd.docker.distribution.manifest.v2+json"
)

// Signatures implements runtime.Registries. cosign puts them into the repository of the image: version 2 as an
// image of their own with a tag made of the digest, version 3 as files that refer to the image.
func (s *Store) Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	pinned, ok := named.(reference.Digested)
	if !ok {
		return nil, model.Errorf(model.Invalid, "image %s has no digest", ref)
	}
	in, err := s.cfg.Registries.Repository(ctx, named, auth)
	if err != nil {
		return nil, RegistryError(named, err)
	}
	search := &signatureSearch{in: in, image: pinned.Digest()}
	search.manifest(ctx, tagOf(search.image)+".sig")
	search.referrers(ctx)
	if len(search.found) == 0 && search.failure != nil {
		return nil, RegistryError(named, search.failure)
	}
	return search.found, nil
}

// tagOf is the tag for what belongs to an image: sha256-….
func tagOf(image digest.Digest) string { return strings.Replace(image.String(), ":", "-", 1) }

// signatureSearch collects the signatures of one image. A file that cannot be read does not end it.
type signatureSearch struct {
	in    *registries.Repository
	image digest.Digest
	found []*skepv1.ImageSignature
	// failure is the first reason why a file that may be a signature did not arrive.
	failure error
	// requests counts the files that were asked for.
	requests int
}

func (s *signatureSearch) note(err error) {
	if s.failure == nil && !errdefs.IsNotFound(err) && !errors.Is(err, registries.ErrTooLarge) {
		s.failure = err
	}
}

// get returns a small file of the repository, or nil. Its content counts only with a valid signature, so its digest is
// not compared.
func (s *signatureSearch) get(ctx context.Context, path, accept string) []byte {
	s.requests++
	if s.requests > maxSignatureRequests || len(s.found) >= signatures.MostSignatures {
		return nil
	}
	data, err := s.in.Get(ctx, path, accept, maxSignatureFile)
	s.note(err)
	return data
}

// referrers reads the manifests that refer to the image and may be signatures.
func (s *signatureSearch) referrers(ctx context.Context) {
	pages, err := s.in.Pages(ctx, "referrers/"+s.image.String(), ocispec.MediaTypeImageIndex, maxMetadata)
	if err != nil { // older registries reject the referrers API in many ways; clients then store the list under a tag
		pages, err = s.in.Pages(ctx, "manifests/"+tagOf(s.image), ocispec.MediaTypeImageIndex, maxMetadata)
	}
	s.note(err)
	for _, page := range pages {
		var list ocispec.Index
		if err := json.Unmarshal(page, &list); err != nil {
			s.note(fmt.Errorf("list referrers of %s: %w", s.image, err))
		}
		for _, d := range list.Manifests {
			// Some clients leave the type out of the list, so only other known ones are skipped.
			kind := d.ArtifactType
			candidate := kind == "" || kind == ocispec.MediaTypeEmptyJSON || kind == signatures.SignatureArtifact ||
				strings.HasPrefix(kind, signatures.BundleType)
			if candidate && !signatures.IsAttestation(d.Annotations) && d.Digest.Validate() == nil {
				s.manifest(ctx, d.Digest.String())
			}
		}
	}
}

// manifest reads the signatures that are the layers of a manifest.
func (s *signatureSearch) manifest(ctx context.Context, name string) {
	var m ocispec.Manifest
	if json.Unmarshal(s.get(ctx, "manifests/"+name, manifestTypes), &m) != nil || signatures.IsAttestation(m.Annotations) {
		return
	}
	for _, layer := range m.Layers {
		simple := layer.MediaType == signatures.SimpleSigning
		isSignature := simple || strings.HasPrefix(layer.MediaType, signatures.BundleType)
		if !isSignature || layer.Size > maxSignatureFile || layer.Digest.Validate() != nil {
			continue
		}
		data := s.get(ctx, "blobs/"+layer.Digest.String(), "")
		var parsed []*skepv1.ImageSignature
		if !simple {
			parsed, _ = signatures.ParseBundle(data) // others may be good
		} else if one, err := signatures.ParseSimple(data, layer.Annotations[signatures.SignatureAnnotation]); err == nil {
			parsed = append(parsed, one)
		}
		for _, one := range parsed {
			if signatures.About(one, s.image.String()) {
				s.found = append(s.found, one)
			}
		}
	}
}
