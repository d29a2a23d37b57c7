package takeover

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"
)

// ImageCopier gives one engine the images of another.
type ImageCopier struct {
	From, To *client.Client
	// Auth returns the encoded credentials for the registry of an image. It may be nil.
	Auth func(image string) (string, error)
	// Progress receives a line every second.
	Progress func(format string, values ...any)
}

// Copy copies an image, and tags it on the target. If its archive does not load, the target pulls it by a digest that it
// has had in a registry: Docker's containerd image store can omit the layers that an image shares with another.
func (c ImageCopier) Copy(ctx context.Context, ref, tag string) error {
	found, err := c.From.ImageInspect(ctx, ref)
	if err != nil {
		return err
	}
	source, err := c.load(ctx, found.ID, tag)
	if digests := RepoDigests(found.InspectResponse, tag); err != nil && len(digests) > 0 && ctx.Err() == nil {
		unloaded := err
		source, err = c.pullAny(ctx, digests)
		if err != nil {
			return fmt.Errorf("%w; its registry does not provide it either: %w", unloaded, err)
		}
	}
	if err != nil {
		return err
	}
	_, err = c.To.ImageTag(ctx, client.ImageTagOptions{Source: source, Target: tag})
	return err
}

// RepoDigests returns the references with digests of an image, those in the repository of name first.
func RepoDigests(i image.InspectResponse, name string) []string {
	repository := func(ref string) string {
		if named, err := reference.ParseNormalizedNamed(ref); err == nil {
			return named.Name()
		}
		return ref
	}
	var own, others []string
	for _, ref := range i.RepoDigests {
		if repository(ref) == repository(name) {
			own = append(own, ref)
		} else {
			others = append(others, ref)
		}
	}
	return slices.Concat(own, others)
}

// load streams the archive of an image to the target, and returns what the target calls the image.
func (c ImageCopier) load(ctx context.Context, id, tag string) (string, error) {
	archive, err := c.From.ImageSave(ctx, []string{id})
	if err != nil {
		return "", err
	}
	defer archive.Close() //nolint:errcheck // read to its end
	counted := &counter{r: archive, report: func(n int64) { c.Progress("image %s: %d MB", tag, n/1e6) }}
	loaded, err := c.To.ImageLoad(ctx, counted, client.ImageLoadWithQuiet(true))
	if err != nil {
		return "", errors.Join(err, counted.err)
	}
	defer loaded.Close() //nolint:errcheck // read to its end
	return loadedImage(loaded)
}

// pullAny returns the first of some references that the target has pulled, or the error of the first one.
func (c ImageCopier) pullAny(ctx context.Context, refs []string) (_ string, first error) {
	for _, ref := range refs {
		err := c.Pull(ctx, ref)
		if err == nil {
			return ref, nil
		}
		if first == nil {
			first = err
		}
	}
	return "", first
}

// Pull has the target pull an image.
func (c ImageCopier) Pull(ctx context.Context, ref string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	o := client.ImagePullOptions{}
	if c.Auth != nil {
		o.RegistryAuth, err = c.Auth(ref)
		if err != nil {
			return err
		}
	}
	c.Progress("image %s: pulling", ref)
	answer, err := c.To.ImagePull(ctx, ref, o)
	if err != nil {
		return err
	}
	return errors.Join(answer.Wait(ctx), answer.Close())
}

// loadedImage parses the response to loading one untagged image, and returns its id.
func loadedImage(r io.Reader) (id string, err error) {
	lines := bufio.NewScanner(io.LimitReader(r, 1<<20))
	for lines.Scan() {
		var message struct{ Stream, Error string }
		if err := json.Unmarshal(lines.Bytes(), &message); err != nil {
			return "", fmt.Errorf("unexpected answer %q", lines.Text())
		}
		if message.Error != "" {
			return "", errors.New(message.Error)
		}
		if _, name, ok := strings.Cut(strings.TrimSpace(message.Stream), ": "); ok {
			id = name
		}
	}
	if err := lines.Err(); err != nil {
		return "", err
	}
	if id == "" {
		return "", errors.New("the node does not say which image it loaded")
	}
	return id, nil
}
