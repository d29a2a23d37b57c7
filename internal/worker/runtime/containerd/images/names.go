package images

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
)

// setName gives target a name, which it stores in its canonical form. If another image had the name, and no other, it
// stays as one without a name.
func (s *Store) setName(ctx context.Context, name string, target ocispec.Descriptor) error {
	name = cmp.Or(translate(name), name)
	store := s.cfg.Client.ImageService()
	old, err := store.Get(ctx, name)
	switch {
	case errdefs.IsNotFound(err):
		_, err = store.Create(ctx, images.Image{Name: name, Target: target})
		if errdefs.IsAlreadyExists(err) { // a concurrent transfer of the same name finished first
			return s.setName(ctx, name, target)
		}
		if err != nil {
			return fmt.Errorf("name image: %w", err)
		}
		return s.dropDangling(ctx, target)
	case err != nil:
		return fmt.Errorf("name image: %w", err)
	}
	if old.Target.Digest != target.Digest {
		if err := s.keepDangling(ctx, old.Target, name); err != nil {
			return err
		}
	}
	if _, err := store.Update(ctx, images.Image{Name: name, Target: target}); err != nil {
		return fmt.Errorf("name image: %w", err)
	}
	return s.dropDangling(ctx, target)
}

// keepDangling keeps target under a hidden name if except is the last name it has. except is "" for a new image.
func (s *Store) keepDangling(ctx context.Context, target ocispec.Descriptor, except string) error {
	store := s.cfg.Client.ImageService()
	others, err := store.List(ctx, "target.digest=="+target.Digest.String())
	if err != nil {
		return fmt.Errorf("find image names: %w", err)
	}
	for _, o := range others {
		if o.Name != except {
			return nil
		}
	}
	hidden := images.Image{Name: danglingName + "@" + target.Digest.String(), Target: target}
	if except == "" {
		hidden.Labels = map[string]string{neverTaggedLabel: "true"}
	}
	_, err = store.Create(ctx, hidden)
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("keep image without name: %w", err)
	}
	return nil
}

// dropDangling drops the hidden name of target.
func (s *Store) dropDangling(ctx context.Context, target ocispec.Descriptor) error {
	err := s.cfg.Client.ImageService().Delete(ctx, danglingName+"@"+target.Digest.String())
	if err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("drop hidden image name: %w", err)
	}
	return nil
}

func (s *Store) event(action events.Action, id, name string, labels map[string]string) {
	attrs := maps.Clone(labels)
	if attrs == nil {
		attrs = map[string]string{}
	}
	attrs["name"] = name
	s.cfg.Publish(events.Message{Type: events.ImageEventType, Action: action, Actor: events.Actor{ID: id, Attributes: attrs}})
	s.noteChange()
}

// Tag implements runtime.ImageEditor.
func (s *Store) Tag(ctx context.Context, source, target string) error {
	ctx = s.ns(ctx)
	named, err := reference.ParseNormalizedNamed(target)
	if err != nil {
		return model.Errorf(model.Invalid, "Error parsing reference: %q is not a valid repository/tag: %w", target, err)
	}
	if _, ok := named.(reference.Digested); ok {
		return model.Errorf(model.Invalid, "refusing to create a tag with a digest reference")
	}
	i, err := s.Resolve(ctx, source)
	if err != nil {
		return err
	}
	if err := s.markOwn(ctx, i.target.Digest, true); err != nil {
		return err
	}
	named = reference.TagNameOnly(named)
	if err := s.setName(ctx, named.String(), i.target); err != nil {
		return err
	}
	s.event(events.ActionTag, i.ID, reference.FamiliarString(named), i.Config.Config.Labels)
	return nil
}
