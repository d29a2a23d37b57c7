package images

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
)

// RegistryError translates a registry error into Docker's message.
func RegistryError(named reference.Named, err error) error {
	var status interface{ HTTPStatus() int }
	err = registries.Explain(reference.Domain(named), err)
	text := err.Error()
	name := reference.FamiliarName(named)
	var netErr *net.OpError
	var limited *runtime.LimitedError
	switch {
	case errors.As(err, &limited):
		return model.Wrap(model.Exhausted, limited, "toomanyrequests")
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return err
	case errdefs.IsNotFound(err):
		return model.Wrap(model.NotFound, withoutNotFoundSuffix(err),
			fmt.Sprintf("manifest for %s not found: manifest unknown", reference.FamiliarString(named)))
	case errors.As(err, &status) && status.HTTPStatus() == http.StatusUnauthorized,
		strings.Contains(text, "401 Unauthorized"), strings.Contains(text, "403 Forbidden"),
		errdefs.IsUnauthorized(err), errdefs.IsPermissionDenied(err), strings.Contains(text, "authorization failed"),
		strings.Contains(text, "no basic auth credentials"):
		return model.Wrap(model.Denied, err,
			fmt.Sprintf("pull access denied for %s, repository does not exist or may require 'docker login'", name))
	case errors.As(err, &netErr):
		return model.Wrap(model.Unavailable, err, "reach registry "+reference.Domain(named))
	}
	if model.KindOf(err) != model.Internal {
		return err
	}
	return fmt.Errorf("transfer image %s: %w", reference.FamiliarString(named), err)
}

// PushError is RegistryError for pushes, which have a different access-denied message.
func PushError(named reference.Named, err error) error {
	explained := RegistryError(named, err)
	if model.KindOf(explained) == model.Denied {
		return model.Wrap(model.Denied, registries.Explain(reference.Domain(named), err),
			fmt.Sprintf("push access denied for %s, which may require 'docker login'", reference.FamiliarName(named)))
	}
	return explained
}

func withoutNotFoundSuffix(err error) error {
	return errors.New(strings.TrimSuffix(err.Error(), ": not found"))
}

// Digest implements runtime.ImageEditor.
func (s *Store) Digest(ctx context.Context, ref string, auth *registry.AuthConfig) (string, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return "", model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	_, target, err := s.cfg.Registries.Resolver(ctx, named, auth).Resolve(ctx, named.String())
	if err != nil {
		return "", RegistryError(named, err)
	}
	return target.Digest.String(), nil
}

// Manifests implements runtime.ImageEditor.
func (s *Store) Manifests(ctx context.Context, ref string, auth *registry.AuthConfig) (map[string][]string, error) {
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	r := s.cfg.Registries.Resolver(ctx, named, auth)
	name, target, err := r.Resolve(ctx, named.String())
	if err != nil {
		return nil, RegistryError(named, err)
	}
	var index ocispec.Index
	if images.IsIndexType(target.MediaType) {
		fetcher, err := r.Fetcher(ctx, name)
		if err == nil {
			err = s.metadata.fetch(ctx, fetcher, named, target, &index)
		}
		if err != nil {
			return nil, RegistryError(named, err)
		}
	}
	digests := map[string][]string{}
	for _, m := range index.Manifests {
		if m.Platform == nil { // it may run anywhere, so nothing can be said by platform
			return map[string][]string{}, nil
		}
		key := m.Platform.OS + "/" + model.Architecture(m.Platform.Architecture)
		digests[key] = append(digests[key], m.Digest.String())
	}
	return digests, nil
}

// Distribution implements runtime.ImageEditor.
func (s *Store) Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute) // a registry that is slow is not absent
	defer cancel()
	named, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	r := s.cfg.Registries.Resolver(ctx, named, auth)
	name, target, err := r.Resolve(ctx, named.String())
	if err != nil {
		return nil, RegistryError(named, err)
	}
	fetcher, err := r.Fetcher(ctx, name)
	if err != nil {
		return nil, RegistryError(named, err)
	}
	out := &registry.DistributionInspect{Descriptor: ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}}
	out.Descriptor.Annotations = map[string]string{runtime.ContentAnnotation: contentOf([]ocispec.Descriptor{target})}
	if images.IsIndexType(target.MediaType) {
		var index ocispec.Index
		if err := s.metadata.fetch(ctx, fetcher, named, target, &index); err != nil {
			return nil, RegistryError(named, err)
		}
		out.Descriptor.Annotations[runtime.ContentAnnotation] = contentOf(index.Manifests)
		for _, m := range index.Manifests {
			if m.Platform != nil {
				out.Platforms = append(out.Platforms, *m.Platform)
			}
			isRunnable := m.Platform == nil || m.Platform.OS == "linux"
			if isRunnable && out.Descriptor.Annotations[runtime.ManifestAnnotation] == "" {
				out.Descriptor.Annotations[runtime.ManifestAnnotation] = m.Digest.String()
			}
		}
		return out, nil
	}
	var m ocispec.Manifest
	var config struct {
		ocispec.Platform

		Config struct{ Volumes map[string]struct{} }
	}
	if err := s.metadata.fetch(ctx, fetcher, named, target, &m); err != nil {
		return nil, RegistryError(named, err)
	}
	if err := s.metadata.fetch(ctx, fetcher, named, m.Config, &config); err != nil {
		return nil, RegistryError(named, err)
	}
	out.Descriptor.Annotations[runtime.VolumesAnnotation] = runtime.VolumesValue(slices.Collect(maps.Keys(config.Config.Volumes)))
	if config.OS != "" || config.Architecture != "" { // a plugin has none
		out.Platforms = []ocispec.Platform{config.Platform}
	}
	return out, nil
}
