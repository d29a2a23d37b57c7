package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/edge/compose"
)

// keepImage gives a service the digest that it runs already, if the file names the same
// image as before, and reports whether it did: otherwise its tasks would be replaced.
func keepImage(spec *swarm.ServiceSpec, have swarm.ServiceSpec) bool {
	if have.Labels[compose.LabelImage] != spec.Labels[compose.LabelImage] || have.TaskTemplate.ContainerSpec == nil {
		return false
	}
	takeImage(spec, have)
	return true
}

// takeImage gives a spec the image and the platforms of another.
func takeImage(spec *swarm.ServiceSpec, have swarm.ServiceSpec) {
	kept := *spec.TaskTemplate.ContainerSpec
	kept.Image = have.TaskTemplate.ContainerSpec.Image
	spec.TaskTemplate.ContainerSpec = &kept
	if p := have.TaskTemplate.Placement; p != nil && len(p.Platforms) > 0 {
		setPlatforms(spec, p.Platforms)
	}
}

// pin pins a service to its image's current digest, so that all its tasks run the same image. If the registry must not
// or cannot be queried, the service keeps its current digest. It fails if withoutDigest does.
func (p *Deployment) pin(ctx context.Context, s *readyService) error {
	container := *s.spec.TaskTemplate.ContainerSpec // a copy, so that the stack still matches the files
	s.spec.TaskTemplate.ContainerSpec = &container
	if p.o.KeepImages && s.before != nil && s.before.Spec.TaskTemplate.ContainerSpec != nil &&
		s.before.Spec.TaskTemplate.ContainerSpec.Image == container.Image {
		written := s.spec.Labels[compose.LabelImage]
		if p.pullPolicy(s.spec.Name).Mode == compose.PullDefault || !hasTag(s.spec, written) {
			return nil
		}
		container.Image = written
	}
	container.Image = WithTag(container.Image)
	image := container.Image
	how := p.resolution(ctx, s.spec)
	mayKeep := s.before != nil && (how == ResolveChanged || how == ResolveNever && p.runs(ctx, image, s.before.Spec))
	if mayKeep && keepImage(&s.spec, s.before.Spec) {
		return nil
	}
	if how == ResolveNever {
		p.noteNever(ctx, s, image)
		return nil
	}
	found, err := p.registryImage(ctx, image, s.auth)
	if err != nil {
		return p.withoutDigest(ctx, s, image, err)
	}
	if p.keepBuilt(ctx, s, image, found, how) {
		return nil
	}
	container.Image = withDigest(image, found.Descriptor.Digest)
	// The swarm pins a loaded image without recording its platforms. Adding them now would change an unchanged service.
	if s.before != nil && pinnedWithoutPlatforms(s.before.Spec.TaskTemplate, container.Image) {
		return nil
	}
	if platforms := imagePlatforms(found.Platforms); len(platforms) > 0 {
		setPlatforms(&s.spec, platforms)
	}
	return nil
}

func pinnedWithoutPlatforms(have swarm.TaskSpec, image string) bool {
	return have.ContainerSpec != nil && have.ContainerSpec.Image == image && (have.Placement == nil || len(have.Placement.Platforms) == 0)
}

// runs reports whether a service runs the image that this node has under that name, or the node has no such image. An
// image rebuilt or reloaded under the same name has a new digest, which the swarm uses if the service specifies none.
func (p *Deployment) runs(ctx context.Context, image string, have swarm.ServiceSpec) bool {
	here, err := p.localImage(ctx, image)
	_, digest, pinned := strings.Cut(have.TaskTemplate.ContainerSpec.Image, "@")
	return err != nil || !pinned || slices.ContainsFunc(here.RepoDigests, func(d string) bool { return strings.HasSuffix(d, "@"+digest) })
}

// WithTag adds the default tag to an image's name, as docker writes it.
func WithTag(image string) string {
	if named, err := reference.ParseNormalizedNamed(image); err == nil {
		return reference.FamiliarString(reference.TagNameOnly(named))
	}
	return image
}

// withDigest adds a digest to an image's name, as docker writes it, unless it has one.
func withDigest(image string, d digest.Digest) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	if _, pinned := named.(reference.Digested); pinned {
		return image
	}
	pinned, err := reference.WithDigest(reference.TagNameOnly(named), d)
	if err != nil {
		return image
	}
	return reference.FamiliarString(pinned)
}

// imagePlatforms returns an image's platforms in the form that the scheduler compares. 32-bit ARM nodes report their
// variant and images do not, so the architecture is omitted for those images.
func imagePlatforms(given []ocispec.Platform) []swarm.Platform {
	var out []swarm.Platform
	for _, p := range given {
		one := swarm.Platform{Architecture: p.Architecture, OS: p.OS}
		if p.Architecture == "arm" {
			one.Architecture = ""
		}
		if p.OS != "unknown" && p.Architecture != "unknown" && !slices.Contains(out, one) { // attestations are unknown
			out = append(out, one)
		}
	}
	return out
}

// setPlatforms sets the platforms a service can run on, without modifying shared data.
func setPlatforms(spec *swarm.ServiceSpec, platforms []swarm.Platform) {
	placement := swarm.Placement{}
	if spec.TaskTemplate.Placement != nil {
		placement = *spec.TaskTemplate.Placement
	}
	placement.Platforms = platforms
	spec.TaskTemplate.Placement = &placement
}

// RegistryAuth returns the docker client's credentials for an image, encoded for the API.
func RegistryAuth(image string) (string, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return "", fmt.Errorf("read image name %q: %w", image, err)
	}
	found, err := authn.DefaultKeychain.Resolve(ref.Context())
	if err != nil {
		return "", fmt.Errorf("read registry credentials: %w", err)
	}
	c, err := found.Authorization()
	if err != nil {
		return "", fmt.Errorf("read registry credentials: %w", err)
	}
	if *c == (authn.AuthConfig{}) {
		return "", nil
	}
	encoded, err := authconfig.Encode(registry.AuthConfig{
		Username: c.Username, Password: c.Password, Auth: c.Auth, IdentityToken: c.IdentityToken, RegistryToken: c.RegistryToken,
		ServerAddress: ref.Context().RegistryStr(),
	})
	if err != nil {
		return "", fmt.Errorf("encode registry credentials: %w", err)
	}
	return encoded, nil
}
