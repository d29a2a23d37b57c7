package adopt

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// imageCopy is an image that containers run.
type imageCopy struct {
	image.InspectResponse

	// manifest is the digest of the manifest that they run; empty unless Docker uses the containerd image store.
	manifest string
	// missing is set if Skep does not have it under its name.
	missing bool
}

func configOf(i image.InspectResponse) ocispec.ImageConfig {
	if i.Config == nil {
		return ocispec.ImageConfig{}
	}
	return i.Config.ImageConfig
}

// sameImage compares two images by their content, since their IDs depend on how an engine stores them.
func sameImage(a, b image.InspectResponse) bool {
	x, y := configOf(a), configOf(b)
	sameCommand := slices.Equal(x.Entrypoint, y.Entrypoint) && slices.Equal(x.Cmd, y.Cmd)
	return slices.Equal(a.RootFS.Layers, b.RootFS.Layers) && sameCommand && slices.Equal(x.Env, y.Env) &&
		x.User == y.User && x.WorkingDir == y.WorkingDir
}

// planImage plans to copy the image of a container, whatever its name means now, and returns its configuration.
func (a *Adoption) planImage(ctx context.Context, p *project, s compose.Service, c *dockerContainer) (ocispec.ImageConfig, error) {
	name := s.Spec.TaskTemplate.ContainerSpec.Image
	running, err := a.imageOf(ctx, c)
	if errdefs.IsNotFound(err) {
		return ocispec.ImageConfig{}, fmt.Errorf("container %s runs an image that Docker no longer has: recreate it with `%s`",
			c.name(), p.upCommand(s.Key, "--force-recreate"))
	}
	if err != nil {
		return ocispec.ImageConfig{}, fmt.Errorf("find the image of container %s on Docker: %w", c.name(), err)
	}
	switch other := a.images[name]; {
	case s.Build == nil && deploy.WithTag(c.Config.Image) != deploy.WithTag(name):
		a.differs(p, s, "image")
	case other != nil && !other.isRunBy(c, running):
		a.add(takeover.Waits, "image", name, "containers run different versions of it: recreate them with `%s`", p.upCommandForImage(name))
	case other == nil:
		here, err := a.node.API.ImageInspect(ctx, name)
		if err != nil && !errdefs.IsNotFound(err) {
			return ocispec.ImageConfig{}, fmt.Errorf("look for image %s on Skep: %w", name, err)
		}
		a.images[name] = &imageCopy{
			InspectResponse: running, manifest: manifestOf(c),
			missing: !a.deployed[p.name] && (err != nil || !sameImage(running, here.InspectResponse)),
		}
		if a.images[name].missing {
			a.add(takeover.Copy, "image", name, "%s", a.describeImage(ctx, name, a.images[name]))
		}
	}
	return configOf(running), nil
}

// upCommandForImage returns the command that gives all services of an image the version that its name means now.
func (p *project) upCommandForImage(name string) string {
	args := []string{"up", "-d", "--no-deps"}
	for _, s := range p.adopted() {
		if s.Spec.TaskTemplate.ContainerSpec.Image == name {
			args = append(args, s.Key)
		}
	}
	return p.composeCommand(args...)
}

func manifestOf(c *dockerContainer) string {
	if c.ImageManifestDescriptor == nil {
		return ""
	}
	return c.ImageManifestDescriptor.Digest.String()
}

// isRunBy reports whether another container, whose image is given, runs the same one. With the containerd image store, an
// ID is that of an index, which each build changes.
func (i *imageCopy) isRunBy(c *dockerContainer, running image.InspectResponse) bool {
	if i.manifest != "" && manifestOf(c) != "" {
		return i.manifest == manifestOf(c)
	}
	return i.ID == running.ID
}

// imageOf returns the image that a container runs. A build that changes nothing gives the tag a new index, and Docker
// drops the one that the container names. Compose keeps that container, because its manifest is in the new index too.
func (a *Adoption) imageOf(ctx context.Context, c *dockerContainer) (image.InspectResponse, error) {
	found, err := a.docker.API.ImageInspect(ctx, c.Image)
	if errdefs.IsNotFound(err) && manifestOf(c) != "" {
		return a.imageWithManifest(ctx, c.Config.Image, manifestOf(c))
	}
	return found.InspectResponse, err
}

// imageWithManifest returns Docker's image of a name. It is not found unless it has a manifest.
func (a *Adoption) imageWithManifest(ctx context.Context, name, manifest string) (image.InspectResponse, error) {
	found, err := a.docker.API.ImageInspect(ctx, name, client.ImageInspectWithManifests(true))
	if err == nil && !slices.ContainsFunc(found.Manifests, func(m image.ManifestSummary) bool { return m.ID == manifest }) {
		err = errdefs.ErrNotFound
	}
	return found.InspectResponse, err
}

func (a *Adoption) describeImage(ctx context.Context, name string, running *imageCopy) string {
	if strings.Contains(name, "@") {
		return "from its registry, because the files name its digest"
	}
	now, err := a.docker.API.ImageInspect(ctx, name)
	if err != nil || now.ID == running.ID {
		return "as it runs now"
	}
	if running.manifest != "" {
		if _, err := a.imageWithManifest(ctx, name, running.manifest); err == nil {
			return "as it runs now"
		}
	}
	return "as it runs now; Docker has a newer one of that name"
}

// copyImages gives Skep the images that it lacks, and compares them with Docker's.
func (a *Adoption) copyImages(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(a.images)) {
		want := a.images[name]
		if !want.missing {
			continue
		}
		if err := a.copyImage(ctx, want.ID, name); err != nil {
			return fmt.Errorf("copy image %s: %w", name, err)
		}
		got, err := a.node.API.ImageInspect(ctx, name)
		if err != nil {
			return fmt.Errorf("find the copy of image %s: %w", name, err)
		}
		if !sameImage(want.InspectResponse, got.InspectResponse) {
			return fmt.Errorf("the copy of image %s differs from the one that runs on Docker", name)
		}
		a.o.Say("copied image %s", name)
	}
	return nil
}

// copyImage pulls an image that is named by its digest, which a copy would lose.
func (a *Adoption) copyImage(ctx context.Context, id, name string) error {
	copier := takeover.ImageCopier{From: a.docker.API, To: a.node.API, Auth: deploy.RegistryAuth, Progress: a.o.Progress}
	if strings.Contains(name, "@") {
		return copier.Pull(ctx, name)
	}
	return copier.Copy(ctx, id, name)
}

// registryDigests returns the digests under which registries have had the images of a project, by service.
func (a *Adoption) registryDigests(p *project) map[string][]string {
	digests := map[string][]string{}
	for _, s := range p.adopted() {
		name := s.Spec.TaskTemplate.ContainerSpec.Image
		if running := a.images[name]; running != nil {
			for _, ref := range takeover.RepoDigests(running.InspectResponse, name) {
				if _, digest, _ := strings.Cut(ref, "@"); !slices.Contains(digests[s.Key], digest) {
					digests[s.Key] = append(digests[s.Key], digest)
				}
			}
		}
	}
	return digests
}
