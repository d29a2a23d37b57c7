package images

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	// justPulled is how long an image may wait for the container or service that it was pulled for.
	justPulled = time.Minute
	// ownLabel is on images that were loaded, built or tagged here, and pulled too.
	ownLabel = "skep.own"
)

// KeepFromAutoPrune implements runtime.ImageCleaner.
func (s *Store) KeepFromAutoPrune(kept runtime.NeededImages) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keptWhenLow = kept
}

// AutoPrune removes the pulled images that neither a container nor the swarm needs, the oldest first, while isLow
// reports that space is low.
func (s *Store) AutoPrune(ctx context.Context, isLow func() bool) error {
	ctx = s.ns(ctx)
	s.mu.Lock()
	ask := s.keptWhenLow
	s.mu.Unlock()
	all, err := s.all(ctx)
	if err != nil {
		return err
	}
	users := s.cfg.Users()
	unneeded, err := unselected(ctx, ask, slices.DeleteFunc(slices.Collect(maps.Values(all)), func(n *namedImage) bool {
		return len(users[n.ID]) > 0 || s.now().Sub(n.updated).Abs() < justPulled || !s.onlyPulled(ctx, n)
	}))
	if err != nil {
		return err
	}
	slices.SortFunc(unneeded, func(a, b *namedImage) int { return a.updated.Compare(b.updated) })
	var errs []error
	for _, n := range unneeded {
		if !isLow() {
			break
		}
		switch _, err := s.RemoveImage(ctx, n.ID, true); {
		case err == nil:
			s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "removed a pulled image that nothing needs, because space is low",
				slog.String("image_id", n.ID), slog.String("names", strings.Join(slices.Concat(n.tags, n.digests), ", ")))
		case model.KindOf(err) != model.Conflict: // else a container uses it now
			errs = append(errs, err)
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
