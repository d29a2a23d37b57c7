package images

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
)

const (
	// justPulled is how long an image may wait for the container or service that it was pulled for.
	justPulled = time.Minute
	// ownLabel is on images that were loaded, built or tagged here, and pulled too.
	ownLabel = "skep.own"
)

// FollowAutoPrune implements runtime.ImageCleaner.
func (s *Store) FollowAutoPrune(isOn func(context.Context) (bool, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.autoPrune = isOn
}

// AutoPrunes reports whether the swarm has auto-prune on.
func (s *Store) AutoPrunes(ctx context.Context) (bool, error) {
	s.mu.Lock()
	ask := s.autoPrune
	s.mu.Unlock()
	if ask == nil {
		return false, nil
	}
	return ask(ctx)
}

// AutoPrune removes the pulled images that neither a container nor the swarm needs, the oldest first, while needsSpace
// reports true. It also removes those without a tag, wherever they came from.
func (s *Store) AutoPrune(ctx context.Context, needsSpace func() bool) error {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return err
	}
	unneeded, err := s.unreferenced(ctx, slices.DeleteFunc(s.withoutContainer(all), func(n *namedImage) bool {
		removable := s.lostTag(n) || s.onlyPulled(ctx, n)
		return !removable || s.age(n) < justPulled
	}))
	if err != nil {
		return err
	}
	slices.SortFunc(unneeded, func(a, b *namedImage) int { return a.updated.Compare(b.updated) })
	var errs []error
	for _, n := range unneeded {
		if !needsSpace() {
			break
		}
		removed, err := s.removeIfUnchanged(ctx, n)
		errs = append(errs, err)
		if len(removed) > 0 {
			s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "removed an image that nothing needs, because space is low",
				slog.String("image_id", n.ID), slog.String("names", strings.Join(slices.Concat(n.tags, n.digests), ", ")))
		}
	}
	return errors.Join(errs...)
}

// onlyPulled reports whether a pull has given an image all of its names, so that none was loaded, built or tagged here.
func (s *Store) onlyPulled(ctx context.Context, n *namedImage) bool {
	for target, names := range n.targets {
		info, err := s.cfg.Client.ContentStore().Info(ctx, target)
		if err != nil || !hasSource(info.Labels) || info.Labels[copyLabel] != "" || info.Labels[ownLabel] != "" {
			return false
		}
		for _, name := range names {
			named, err := reference.ParseNormalizedNamed(name)
			if err != nil {
				return false
			}
			host, _, _ := strings.Cut(reference.Domain(named), ":") // containerd omits the port
			repositories := strings.Split(info.Labels[sourceLabel+host], ",")
			if named.Name() != danglingName && !slices.Contains(repositories, reference.Path(named)) {
				return false
			}
		}
	}
	return true
}

func hasSource(labels map[string]string) bool {
	for label := range labels {
		if strings.HasPrefix(label, sourceLabel) {
			return true
		}
	}
	return false
}

// markOwnBeforePull keeps an image that was loaded or built here from counting as pulled once it is pulled too, as
// after a push.
func (s *Store) markOwnBeforePull(ctx context.Context, here map[string]*namedImage, target digest.Digest) error {
	for _, n := range here {
		if n.targets[target] != nil {
			return s.markOwn(ctx, target, false)
		}
	}
	return nil
}

// markOwn labels an image as the user's own if it has a source in a registry, or, without ifPulled, if it has none.
func (s *Store) markOwn(ctx context.Context, target digest.Digest, ifPulled bool) error {
	store := s.cfg.Client.ContentStore()
	info, err := store.Info(ctx, target)
	if err == nil && hasSource(info.Labels) == ifPulled {
		_, err = store.Update(ctx, content.Info{Digest: target, Labels: map[string]string{ownLabel: "true"}}, "labels."+ownLabel)
	}
	if err != nil {
		return fmt.Errorf("label image %s: %w", target, err)
	}
	return nil
}
