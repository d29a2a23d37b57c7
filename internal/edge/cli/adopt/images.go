package adopt

import (
	"context"
	"errors"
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
	found, err := a.docker.API.ImageInspect(ctx, c.Image)
	if err != nil {
		return ocispec.ImageConfig{}, fmt.Errorf("find the image of container %s on Docker: %w; recreate it with `docker compose up -d`",
			c.name(), err)
	}
	running := found.InspectResponse
	switch other := a.images[name]; {
	case s.Build == nil && deploy.WithTag(c.Config.Image) != deploy.WithTag(name):
		a.differs(p, s, "image")
	case other != nil && other.ID != running.ID:
		a.add(takeover.Waits, "image", name, "containers run different versions of it: recreate them with `docker compose up -d`")
	case other == nil:
		here, err := a.node.API.ImageInspect(ctx, name)
		if err != nil && !errdefs.IsNotFound(err) {
			return ocispec.ImageConfig{}, fmt.Errorf("look for image %s on Skep: %w", name, err)
		}
		a.images[name] = &imageCopy{running, !a.deployed[p.name] && (err != nil || !sameImage(running, here.InspectResponse))}
		if a.images[name].missing {
			a.add(takeover.Copy, "image", name, "%s", a.describeImage(ctx, name, running))
		}
	}
	return configOf(running), nil
}

func (a *Adoption) describeImage(ctx context.Context, name string, running image.InspectResponse) string {
	if strings.Contains(name, "@") {
		return "from its registry, because the files name its digest"
	}
	if now, err := a.docker.API.ImageInspect(ctx, name); err == nil && now.ID != running.ID {
		return "as it runs now; Docker has a newer one of that name"
	}
	return "as it runs now"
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
	if !strings.Contains(name, "@") {
		return takeover.CopyImage(ctx, a.docker.API, a.node.API, id, name, a.o.Progress)
	}
	auth, err := deploy.RegistryAuth(name)
	if err != nil {
		return err
	}
	a.o.Progress("image %s: pulling", name)
	pull, err := a.node.API.ImagePull(ctx, name, client.ImagePullOptions{RegistryAuth: auth})
	if err != nil {
		return err
	}
	return errors.Join(pull.Wait(ctx), pull.Close())
}

// registryDigests returns the digests under which registries have had the images of a project, by service.
func (a *Adoption) registryDigests(p *project) map[string][]string {
	digests := map[string][]string{}
	for _, s := range p.adopted() {
		if running := a.images[s.Spec.TaskTemplate.ContainerSpec.Image]; running != nil {
			for _, ref := range running.RepoDigests {
				_, digest, _ := strings.Cut(ref, "@")
				digests[s.Key] = append(digests[s.Key], digest)
			}
		}
	}
	return digests
}
