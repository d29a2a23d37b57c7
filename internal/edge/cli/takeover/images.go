package takeover

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/client"
)

// registryTimeout is the timeout for a registry to deliver an image or return an error.
const registryTimeout = 15 * time.Minute

// lookupTimeout is the timeout for a registry to describe an image.
const lookupTimeout = 30 * time.Second

// images plans to fetch the images that services and containers use.
func (m *Move) images(ctx context.Context) error {
	wanted := map[string]bool{}
	for _, s := range m.from.services {
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
			wanted[c.Image] = true
		}
	}
	for _, c := range m.from.containers {
		if c.Labels[RestLabel] == "" && !isID(c.Image) {
			wanted[c.Image] = true
		}
	}
	unused, err := m.unusedImages(ctx)
	if err != nil {
		return err
	}
	for _, tag := range unused {
		wanted[tag] = true
	}
	for _, ref := range slices.Sorted(maps.Keys(wanted)) {
		step, err := m.image(ctx, ref)
		if err != nil {
			return err
		}
		m.add(step)
	}
	return nil
}

// unusedImages returns the images to copy although nothing may use them. A worker does not know the services, and has
// no containers once they are stopped, so it copies the images that no registry has, unless Skep has their names.
func (m *Move) unusedImages(ctx context.Context) (tags []string, _ error) {
	isWorker := m.from.Info.Swarm.NodeID != "" && len(m.from.nodes) == 0
	if !m.o.AllImages && !isWorker {
		return nil, nil
	}
	list, err := m.from.API.ImageList(ctx, client.ImageListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	for _, i := range list.Items {
		for _, tag := range i.RepoTags {
			onlyHere := func() bool { return m.lacksImage(ctx, tag) && (len(i.RepoDigests) == 0 || !m.canFind(ctx, tag)) }
			if tag != "<none>:<none>" && (m.o.AllImages || onlyHere()) {
				tags = append(tags, tag)
			}
		}
	}
	return tags, nil
}

func (m *Move) lacksImage(ctx context.Context, ref string) bool {
	here, err := layers(ctx, m.to.API, ref)
	return err == nil && here == nil
}

// canFind reports whether the target finds an image in its registry, or on another node.
func (m *Move) canFind(ctx context.Context, ref string) bool {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	o := client.DistributionInspectOptions{}
	if m.o.Auth != nil {
		o.EncodedRegistryAuth, _ = m.o.Auth(ref) // makeService reports the error
	}
	_, err := m.to.API.DistributionInspect(ctx, ref, o)
	return err == nil
}

// isID reports whether a container's image has lost its name, in which case Docker shows its id.
func isID(image string) bool {
	_, err := hex.DecodeString(strings.TrimPrefix(image, "sha256:"))
	return err == nil && len(image) >= 12
}

// image plans to fetch one image.
func (m *Move) image(ctx context.Context, ref string) (Step, error) {
	s := Step{Kind: "image", Name: ref, State: Copy}
	there, err := layers(ctx, m.from.API, ref)
	if err != nil {
		return s, err
	}
	here, err := layers(ctx, m.to.API, ref)
	if err != nil {
		return s, err
	}
	_, digested := copyNames(ref)
	switch {
	case here != nil && (digested || there == nil || slices.Equal(here, there)):
		s.State = There
		return s, nil
	case digested:
		name, has, err := m.nameOfCopy(ctx, ref, there)
		if err != nil {
			return s, err
		}
		if has {
			s.State, s.Why, m.copied[ref] = There, "as "+name, name
			return s, nil
		}
		if there == nil {
			s.Why = "from its registry, since this Docker Engine does not have it"
		}
	case there == nil && m.canFind(ctx, ref):
		s.State, s.Why = There, "in its registry, or on another node"
		return s, nil
	case there == nil:
		m.unavailable[ref] = true
		s.State, s.Why = Waits, "this Docker Engine does not have it: run `skep import` on the host that does"
		return s, nil
	}
	s.do = func(ctx context.Context) error { return m.getImage(ctx, ref, there != nil) }
	return s, nil
}

// layers returns the layers of an image, or nil if the engine does not have it.
func layers(ctx context.Context, api *client.Client, ref string) ([]string, error) {
	i, err := api.ImageInspect(ctx, ref)
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look for image %s: %w", ref, err)
	}
	return append([]string{}, i.RootFS.Layers...), nil
}

// getImage pulls an image that has a digest, so that other nodes can pull it too. It copies the image if no
// registry delivers it.
func (m *Move) getImage(ctx context.Context, ref string, there bool) error {
	if _, digested := copyNames(ref); !digested {
		return m.copyImage(ctx, ref, ref)
	}
	err := m.pull(ctx, ref)
	switch {
	case err == nil:
		m.o.Say("pulled image %s", ref)
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !there:
		return err
	}
	content, err := layers(ctx, m.from.API, ref)
	if err != nil {
		return err
	}
	name, has, err := m.nameOfCopy(ctx, ref, content)
	if err == nil && !has {
		err = m.copyImage(ctx, ref, name)
	}
	m.copied[ref] = name
	return err
}

// copyNames returns the candidate names for a copy of an image, which loses its registry digest: the tag, or the
// tag with a prefix of the digest if another image has that tag. ok is false for a reference without a digest.
func copyNames(ref string) (names []string, ok bool) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil, false
	}
	digested, ok := named.(reference.Digested)
	if !ok {
		return nil, false
	}
	tag := "latest"
	if tagged, ok := named.(reference.Tagged); ok {
		tag = tagged.Tag()
	}
	tag = reference.FamiliarName(named) + ":" + tag
	return []string{tag, tag + "-" + digested.Digest().Encoded()[:12]}, true
}

// nameOfCopy returns the existing or available name on the target for a copy with this content.
func (m *Move) nameOfCopy(ctx context.Context, ref string, content []string) (name string, has bool, err error) {
	names, _ := copyNames(ref)
	for _, name := range names {
		here, err := layers(ctx, m.to.API, name)
		if err != nil {
			return "", false, err
		}
		if here == nil || slices.Equal(here, content) {
			return name, here != nil, nil
		}
	}
	return "", false, fmt.Errorf("other images are called %s on Skep: remove one of them", strings.Join(names, " and "))
}

func (m *Move) pull(ctx context.Context, ref string) error {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return err
	}
	registry := reference.Domain(named)
	if m.silent[registry] {
		return fmt.Errorf("registry %s did not answer", registry)
	}
	err = m.imageCopier().Pull(ctx, ref)
	if err != nil && !errdefs.IsNotFound(err) {
		m.silent[registry] = true
	}
	return err
}

func (m *Move) copyImage(ctx context.Context, ref, tag string) error {
	if err := m.imageCopier().Copy(ctx, ref, tag); err != nil {
		return err
	}
	m.o.Say("copied image %s", tag)
	return nil
}

func (m *Move) imageCopier() ImageCopier {
	return ImageCopier{From: m.from.API, To: m.to.API, Auth: m.o.Auth, Progress: m.o.Progress}
}
