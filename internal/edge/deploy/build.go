package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/config"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/buildsecrets"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// repeatsAtOnce bounds the concurrent builds that only repeat another one under their own name.
const repeatsAtOnce = 4

// builds reports whether a service's image comes from a build.
func (p *Deployment) builds(s compose.Service) bool {
	return s.Build != nil && (s.Build.Needed || p.o.Build)
}

// build builds the images of the services that need it, on the node that the command talks to. Builds that repeat an
// earlier one find all steps in the cache, so they run last, concurrently and without output.
func (p *Deployment) build(ctx context.Context) error {
	var done, repeats []compose.Service
	runs := !p.o.NoBuild && (!p.o.DryRun || p.o.Build)
	for _, s := range p.stack.Services {
		if !p.builds(s) {
			continue
		}
		if _, err := reference.ParseNormalizedNamed(imageOf(s)); err != nil {
			return fmt.Errorf("services.%s.build: %q cannot be the name of an image: set the key image: %w", s.Key, imageOf(s), err)
		}
		p.built = append(p.built, tagsOf(s)...)
		isSame := func(other compose.Service) bool { return reflect.DeepEqual(other.Build, s.Build) }
		if runs && !s.Build.NoCache && len(s.Build.Tags) == 0 && slices.ContainsFunc(done, isSame) {
			repeats = append(repeats, s)
			continue
		}
		if err := p.buildService(ctx, s, imageOf(s)); err != nil {
			return buildError(s, err)
		}
		done = append(done, s)
	}
	for _, s := range repeats {
		p.announceBuild(imageOf(s), s)
	}
	errs := make([]error, len(repeats))
	parallel.ForEach(min(p.o.Concurrency, repeatsAtOnce), repeats, func(i int, s compose.Service) {
		if err := p.buildImage(ctx, s.Build, imageOf(s), io.Discard); err != nil {
			errs[i] = buildError(s, explainBuild(err))
		}
	})
	return cmp.Or(errs...)
}

func buildError(s compose.Service, err error) error {
	return WithCode(fmt.Errorf("services.%s.build: %w", s.Key, err), deployments.CodeBuildFailed, s.Spec.Name)
}

func imageOf(s compose.Service) string { return WithTag(s.Spec.TaskTemplate.ContainerSpec.Image) }

// tagsOf returns the names that the build of a service gives its image.
func tagsOf(s compose.Service) []string {
	tags := []string{imageOf(s)}
	for _, tag := range s.Build.Tags {
		tags = append(tags, WithTag(tag))
	}
	return tags
}

func (p *Deployment) buildService(ctx context.Context, s compose.Service, image string) error {
	switch {
	case p.o.Adopt != nil: // the import copies the image that runs on Docker, after it has planned the deployment
		return nil
	case p.o.NoBuild:
		if _, err := p.docker.ImageInspect(ctx, image); !errdefs.IsNotFound(err) {
			return nil // users with a scope may not inspect images
		}
		if _, err := p.docker.DistributionInspect(ctx, image, client.DistributionInspectOptions{}); err != nil { // which asks the other nodes too
			return fmt.Errorf("the nodes have no image %s: build it with `docker compose build`, or run `skep deploy` without --no-build", image)
		}
		return nil
	case len(s.Build.Unsupported) > 0:
		return fmt.Errorf("%s needs Buildx: run `docker compose --project-name %s build`, then `skep deploy --no-build`. "+
			"For git, push the image to a registry and name it with the key image",
			strings.Join(s.Build.Unsupported, ", "), p.stack.Name)
	case s.Build.SecretFault != "":
		return errors.New(s.Build.SecretFault)
	case p.o.DryRun && !p.o.Build:
		if _, err := os.Stat(s.Build.Context); err != nil && filepath.IsAbs(s.Build.Context) {
			return fmt.Errorf("read the context: %w", err)
		}
		p.warn(warning.Note, fmt.Sprintf("note: service %s: the deployment builds the image %s first", s.Spec.Name, image))
		return nil
	}
	if err := buildsecrets.Values(s.Build.Secrets).Check(); err != nil {
		return err
	}
	p.announceBuild(image, s)
	out := buildsecrets.NewMasker(p.o.Err, s.Build.Secrets, p.stack.Mask.Text)
	defer out.Flush() //nolint:errcheck // there is no other place to report to
	return explainBuild(p.buildImage(ctx, s.Build, image, out))
}

// explainBuild adds the consequence and the next step to the error of a build, if there is one.
func explainBuild(err error) error {
	const noBuild = "If the registry is down, `skep deploy --no-build` uses the images that were built before"
	says := func(text string) bool { return strings.Contains(err.Error(), text) }
	switch {
	case err == nil:
		return nil
	case errdefs.IsPermissionDenied(err):
		return fmt.Errorf("%w\nnothing was deployed: push the image to a registry and name it with the key image, "+
			"or use --no-build if an admin has built it", err)
	case says("failed to resolve source metadata") && !says("cannot pull the Dockerfile frontend"): // the builder explains that
		return fmt.Errorf("%w\nnothing was deployed: a base image must be in a registry, or on the manager that builds. "+
			"For git, that is the leader. A private one needs `docker login`, or for git `skep registry login`. %s", err, noBuild)
	case says("cannot pull the Dockerfile frontend"), says("failed to do request"):
		return fmt.Errorf("%w\nnothing was deployed. %s", err, noBuild)
	}
	return fmt.Errorf("%w\nnothing was deployed", err)
}

// buildImage runs one build and shows its output.
func (p *Deployment) buildImage(ctx context.Context, b *compose.Build, image string, out io.Writer) error {
	o := client.ImageBuildOptions{
		Tags: append([]string{image}, b.Tags...), Dockerfile: b.Dockerfile, Target: b.Target, NetworkMode: b.Network, BuildArgs: b.Args,
		Labels: builtLabels(b, image), CacheFrom: b.CacheFrom, ExtraHosts: b.Hosts, Ulimits: b.Ulimits, ShmSize: b.ShmSize, NoCache: b.NoCache,
		PullParent: b.Pull, Remove: true, AuthConfigs: p.allCredentials(),
	}
	ctx = buildsecrets.NewContext(ctx, b.Secrets)
	if b.Platform != "" {
		platform, err := platforms.Parse(b.Platform)
		if err != nil {
			return err
		}
		o.Platforms = append(o.Platforms, platform)
	}
	if filepath.IsAbs(b.Context) {
		return p.buildDirectory(ctx, b, o, out)
	}
	o.RemoteContext = b.Context
	if b.Inline != "" {
		return errors.New("dockerfile_inline needs a directory as context: clone the repository, or put the Dockerfile into it")
	}
	return p.runBuild(ctx, nil, o, out)
}

func (p *Deployment) runBuild(ctx context.Context, files io.Reader, o client.ImageBuildOptions, out io.Writer) error {
	result, err := p.docker.ImageBuild(ctx, files, o)
	if err != nil {
		return err
	}
	defer result.Body.Close() //nolint:errcheck // read to the end
	return showBuild(out, result.Body)
}

// builtLabels returns the labels of a build, with the one that lets nodes remove its image later.
func builtLabels(b *compose.Build, image string) map[string]string {
	tags := []string{image}
	for _, tag := range b.Tags {
		if named, err := reference.ParseDockerRef(tag); err == nil { // otherwise the build is refused
			tags = append(tags, reference.FamiliarString(named))
		}
	}
	labels := map[string]string{imagespec.BuiltAsLabel: strings.Join(tags, " ")}
	maps.Copy(labels, b.Labels)
	return labels
}

// showBuild prints the messages of a build, and returns its error.
func showBuild(out io.Writer, messages io.Reader) error {
	for decoder := json.NewDecoder(messages); ; {
		var message struct {
			Stream      string
			ErrorDetail *struct{ Message string }
		}
		switch err := decoder.Decode(&message); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("follow the build: %w", err)
		case message.ErrorDetail != nil:
			return errors.New(message.ErrorDetail.Message)
		}
		_, _ = io.WriteString(out, message.Stream) // there is no other place to report to
	}
}

// allCredentials returns the docker client's logins, for the base images of a build. The first build reads them.
func (p *Deployment) allCredentials() map[string]registry.AuthConfig {
	if p.logins != nil {
		return p.logins
	}
	logins, err := config.LoadDefaultConfigFile(p.o.Err).GetAllCredentials()
	if err != nil {
		p.warn(warning.Image, "warning: building without your registry credentials: "+err.Error())
	}
	p.logins = make(map[string]registry.AuthConfig, len(logins))
	for server, c := range logins {
		p.logins[server] = registry.AuthConfig{
			Username: c.Username, Password: c.Password, Auth: c.Auth, ServerAddress: c.ServerAddress,
			IdentityToken: c.IdentityToken, RegistryToken: c.RegistryToken,
		}
	}
	return p.logins
}

// announceBuild precedes the output of a build. It is not among the deployment's warnings.
func (p *Deployment) announceBuild(image string, s compose.Service) {
	_, _ = fmt.Fprintf(p.o.Err, "building image %s for service %s\n", p.stack.Mask.Text(image), s.Spec.Name) // not worth a failure
}
