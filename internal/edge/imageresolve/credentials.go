package imageresolve

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// RegistryAuth returns the credentials of a request, or else those that the swarm keeps for an image; nil for
// none. So a service can be made from a machine that is not logged in.
func (a *Resolver) RegistryAuth(ctx context.Context, r Request, image string) *registry.AuthConfig {
	if r.Auth != nil {
		return r.Auth
	}
	c, err := cluster.Client(a.manager, skepv1.NewRegistriesClient)
	if err != nil {
		return nil // only managers have stored credentials
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.RequestTimeout)
	defer cancel()
	found, err := c.FindLogin(ctx, &skepv1.FindLoginRequest{Image: image})
	if err != nil || found.GetLogin() == nil {
		return nil // the registry reports missing credentials
	}
	return &registry.AuthConfig{Username: found.GetLogin().GetUsername(), Password: found.GetLogin().GetPassword()}
}

// orSwarmLogin calls a registry about an image. If it denies the credentials, which may have expired, it is called again
// with those that the swarm keeps for the requesting user.
func orSwarmLogin[T any](
	ctx context.Context, a *Resolver, image string, auth *registry.AuthConfig,
	call func(context.Context, string, *registry.AuthConfig) (T, error),
) (T, error) {
	result, err := call(ctx, image, auth)
	if auth == nil || model.KindOf(err) != model.Denied {
		return result, err
	}
	if login := a.RegistryAuth(ctx, Request{}, image); login != nil && *login != *auth {
		if result, second := call(ctx, image, login); model.KindOf(second) != model.Denied {
			return result, second
		}
	}
	return result, err
}

func (a *Resolver) distribution(ctx context.Context, image string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	return orSwarmLogin(ctx, a, image, auth, a.local.Distribution)
}

// withImages rejects a service's images that the registry does not let a scoped user read, if per-stack credentials
// exist for that registry: nodes cache images that they pulled for other users. The returned context carries the
// images that the user may read, which the leader's decision relies on.
func (a *Resolver) withImages(ctx context.Context, old, spec *api.ServiceSpec, r Request) (context.Context, error) {
	if authz.ViewOf(ctx) == nil || a.local == nil {
		return ctx, nil
	}
	p := proto.CloneOf(wire.PrincipalOf(ctx))
	had := imagespec.ImagesOf(old.GetTask().GetContainer())
	images := imagespec.ImagesOf(spec.GetTask().GetContainer())
	if old == nil { // the leader refuses other originals for a service that exists
		images = append(images, imagecopies.OriginalsOf(spec)...)
	}
	for _, image := range images {
		if slices.Contains(had, image) {
			continue
		}
		if err := a.mayReadImage(ctx, image, a.loginFor(ctx, r, spec.GetTask().GetContainer(), image)); err != nil {
			return ctx, err
		}
		p.Images = append(p.Images, image)
		if imagecopies.Digest(image) == "" { // also allow the normalized name, as it appears once pinned
			p.Images = append(p.Images, strings.TrimSuffix(withDigest(image, ""), "@"))
		}
	}
	return wire.WithPrincipal(ctx, p), nil
}

// loginFor returns a function that finds the credentials for one of a service's images. Credentials supplied with the
// service are sent only to the registry of its main image.
func (a *Resolver) loginFor(ctx context.Context, r Request, c *api.ContainerSpec, image string) func() *registry.AuthConfig {
	return func() *registry.AuthConfig {
		if logins.Registry(image) == logins.Registry(c.GetImage()) {
			return a.serviceAuth(ctx, r, c)
		}
		return a.RegistryAuth(ctx, Request{}, image)
	}
}

func (a *Resolver) mayReadImage(ctx context.Context, image string, login func() *registry.AuthConfig) error {
	cursor, err := a.manager.Follow()
	if err != nil || len(logins.Stacks(cursor.Snapshot(), image)) == 0 {
		return err
	}
	if _, pulled, err := a.localImage(ctx, image); err == nil && !pulled {
		return nil
	}
	ask, cancel := context.WithTimeout(ctx, pulledImageTimeout)
	defer cancel()
	_, err = a.distribution(ask, image, login())
	if err == nil {
		return nil
	}
	if _, far := a.imageElsewhere(ctx, image); far == nil {
		return nil
	}
	registry := logins.Registry(image)
	return model.Errorf(model.Denied,
		"image %s: registry %s does not let %s read it: %v. Log in to the registry and use --with-registry-auth, "+
			"or have an admin keep credentials for your stack (skep registry login %s --stack STACK)",
		image, registry, authz.CallerOf(ctx).Who, err, registry)
}
