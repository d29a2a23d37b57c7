package deploy

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/docker/cli/cli/config"
	archive "github.com/moby/go-archive"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"
	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

// build builds the images of the services that need it, on the node that the command talks to.
func (p *Deployment) build(ctx context.Context) error {
	for _, s := range p.stack.Services {
		if s.Build == nil || !s.Build.Needed && !p.o.Build {
			continue
		}
		named, err := reference.ParseNormalizedNamed(s.Spec.TaskTemplate.ContainerSpec.Image)
		if err != nil {
			return fmt.Errorf("services.%s.build: %q cannot be the name of an image: set the key image: %w", s.Key,
				s.Spec.TaskTemplate.ContainerSpec.Image, err)
		}
		image := reference.FamiliarString(reference.TagNameOnly(named))
		p.built = append(p.built, image)
		if err := p.buildService(ctx, s, image); err != nil {
			return fmt.Errorf("services.%s.build: %w", s.Key, err)
		}
	}
	return nil
}

func (p *Deployment) buildService(ctx context.Context, s compose.Service, image string) error {
	switch {
	case p.o.NoBuild:
		if _, err := p.docker.ImageInspect(ctx, image); !errdefs.IsNotFound(err) {
			return nil // users with a scope may not inspect images
		}
		if _, err := p.docker.DistributionInspect(ctx, image, client.DistributionInspectOptions{}); err != nil { // which asks the other nodes too
			return fmt.Errorf("the nodes have no image %s: build it with `docker compose build`, or run `skep deploy` without --no-build", image)
		}
		return nil
	case len(s.Build.Unsupported) > 0:
		return fmt.Errorf("%s needs Buildx: run `docker compose --project-name %s build`, then `skep deploy --no-build`",
			strings.Join(s.Build.Unsupported, ", "), p.stack.Name)
	case p.o.DryRun && !p.o.Build:
		if _, err := os.Stat(s.Build.Context); err != nil && filepath.IsAbs(s.Build.Context) {
			return fmt.Errorf("read the context: %w", err)
		}
		p.warn(fmt.Sprintf("note: service %s: the deployment builds the image %s first", s.Spec.Name, image))
		return nil
	}
	p.warn(fmt.Sprintf("building image %s for service %s", image, s.Spec.Name))
	switch err := p.buildImage(ctx, s.Build, image); {
	case errdefs.IsPermissionDenied(err):
		return fmt.Errorf("%w\nnothing was deployed: push the image to a registry and name it with the key image, "+
			"or use --no-build if an admin has built it", err)
	case err != nil:
		return fmt.Errorf("%w\nnothing was deployed", err)
	}
	return nil
}

// buildImage runs one build and shows its output.
func (p *Deployment) buildImage(ctx context.Context, b *compose.Build, image string) error {
	o := client.ImageBuildOptions{
		Tags: append([]string{image}, b.Tags...), Dockerfile: b.Dockerfile, Target: b.Target, NetworkMode: b.Network, BuildArgs: b.Args,
		Labels: builtLabels(b, image), CacheFrom: b.CacheFrom, ExtraHosts: b.Hosts, Ulimits: b.Ulimits, ShmSize: b.ShmSize, NoCache: b.NoCache,
		PullParent: b.Pull, Remove: true, AuthConfigs: p.allCredentials(),
	}
	if b.Platform != "" {
		platform, err := platforms.Parse(b.Platform)
		if err != nil {
			return err
		}
		o.Platforms = append(o.Platforms, platform)
	}
	var files io.Reader
	if filepath.IsAbs(b.Context) {
		packed, dockerfile, err := packContext(b)
		if err != nil {
			return err
		}
		defer func() {
			if ctx.Err() == nil { // the archiver logs an error if its reader stops early, as after a refusal
				_, _ = io.Copy(io.Discard, packed)
			}
			_ = packed.Close() // only read
		}()
		files, o.Dockerfile = io.NopCloser(packed), dockerfile
	} else if o.RemoteContext = b.Context; b.Inline != "" {
		return errors.New("dockerfile_inline needs a directory as context: clone the repository, or put the Dockerfile into it")
	}
	result, err := p.docker.ImageBuild(ctx, files, o)
	if err != nil {
		return err
	}
	defer result.Body.Close() //nolint:errcheck // read to the end
	return showBuild(p.o.Err, result.Body)
}

// builtLabels returns the labels of a build, with the one that lets nodes remove its image later.
func builtLabels(b *compose.Build, image string) map[string]string {
	tags := []string{image}
	for _, tag := range b.Tags {
		if named, err := reference.ParseDockerRef(tag); err == nil { // otherwise the build is refused
			tags = append(tags, reference.FamiliarString(named))
		}
	}
	labels := map[string]string{model.BuiltAsLabel: strings.Join(tags, " ")}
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

// addedDockerfile is the name in the context of a Dockerfile from elsewhere.
const addedDockerfile = ".skep.Dockerfile"

// packContext returns a build's directory as an archive, without what .dockerignore names, and the Dockerfile's
// path in it.
func packContext(b *compose.Build) (packed io.ReadCloser, dockerfile string, err error) {
	dir, err := filepath.EvalSymlinks(b.Context)
	if err != nil {
		return nil, "", fmt.Errorf("read the context: %w", err)
	}
	text, ignoreFiles := []byte(b.Inline), []string{filepath.Join(dir, ".dockerignore")}
	dockerfile = addedDockerfile
	if b.Inline == "" {
		path := b.Dockerfile
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		if text, err = os.ReadFile(path); err != nil {
			return nil, "", fmt.Errorf("read the Dockerfile: %w", err)
		}
		if filepath.IsLocal(b.Dockerfile) {
			dockerfile = filepath.ToSlash(filepath.Clean(b.Dockerfile))
		}
		ignoreFiles = append([]string{path + ".dockerignore"}, ignoreFiles...)
	}
	ignored, err := readIgnored(ignoreFiles)
	if err != nil {
		return nil, "", err
	}
	packed, err = archive.TarWithOptions(dir, &archive.TarOptions{ExcludePatterns: ignored, ChownOpts: new(archive.ChownOpts)})
	if err != nil {
		return nil, "", fmt.Errorf("read the context: %w", err)
	}
	// The Dockerfile may be ignored, a link, or outside the directory.
	added := map[string]archive.TarModifierFunc{dockerfile: tarFile(dockerfile, text)}
	// the patterns are valid
	if hidden, _ := patternmatcher.MatchesOrParentMatches(dockerfile, ignored); hidden || dockerfile == addedDockerfile {
		added[".dockerignore"] = tarFile(".dockerignore", []byte(dockerfile+"\n.dockerignore\n")) // the builder keeps both out of the image
	}
	return archive.ReplaceFileTarWrapper(packed, added), dockerfile, nil
}

// tarFile puts a file into an archive.
func tarFile(name string, text []byte) archive.TarModifierFunc {
	return func(string, *tar.Header, io.Reader) (*tar.Header, []byte, error) {
		return &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644}, text, nil
	}
}

// readIgnored returns the patterns of the first of the files that exists.
func readIgnored(files []string) ([]string, error) {
	for _, name := range files {
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			text, err = textfile.Decode(name, text)
		}
		if err != nil {
			return nil, err
		}
		return ignorefile.ReadAll(bytes.NewReader(text))
	}
	return nil, nil
}

// allCredentials returns the docker client's logins, for the base images of a build.
func (p *Deployment) allCredentials() map[string]registry.AuthConfig {
	logins, err := config.LoadDefaultConfigFile(p.o.Err).GetAllCredentials()
	if err != nil {
		p.warn("warning: building without your registry credentials: " + err.Error())
	}
	out := make(map[string]registry.AuthConfig, len(logins))
	for server, c := range logins {
		out[server] = registry.AuthConfig{
			Username: c.Username, Password: c.Password, Auth: c.Auth, ServerAddress: c.ServerAddress,
			IdentityToken: c.IdentityToken, RegistryToken: c.RegistryToken,
		}
	}
	return out
}
