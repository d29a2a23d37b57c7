package images

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
)

const (
	// scanImages is how often unused images are looked for.
	scanImages = time.Hour
	// sourceLabel begins the labels in which containerd notes from where it pulled something.
	sourceLabel = "containerd.io/distribution.source."
)

// Unused is the kind of record that says for how long an image has been without a container, by id.
func Unused() records.Kind { return records.Kind{Name: "unused"} }

// unused is how long an image has had no container. It is counted, not computed from dates, so a
// clock that is set removes nothing.
type unused struct {
	For time.Duration
}

// RemoveUnused removes images that no container has used for their time, until ctx ends.
func (s *Store) RemoveUnused(ctx context.Context) error {
	every := min(scanImages, cmp.Or(s.cfg.RemoveUnused, scanImages))
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		if err := s.countUnused(ctx, every); err != nil && ctx.Err() == nil {
			s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "unused images were not removed, trying again", slog.Any("error", err))
		}
	}
}

// countUnused adds passed to the time of each image that has no container, and removes those whose
// time is up.
func (s *Store) countUnused(ctx context.Context, passed time.Duration) error {
	ctx = s.ns(ctx)
	before := map[string]unused{}
	if err := s.cfg.Unused.Load(func(id string, decode func(any) error) error {
		var u unused
		if decode(&u) == nil { // otherwise the count restarts
			before[id] = u
		}
		return nil
	}); err != nil {
		return err
	}
	all, err := s.all(ctx)
	if err != nil {
		return err
	}
	users := s.cfg.Users()
	for id := range before {
		if all[id] == nil || len(users[id]) > 0 {
			if err := s.cfg.Unused.Delete(id); err != nil {
				return err
			}
		}
	}
	for id, n := range all {
		limit := s.idleLimit(ctx, n)
		if len(users[id]) > 0 || limit == 0 {
			continue
		}
		idle := unused{For: before[id].For + passed}
		if idle.For < limit {
			if err := s.cfg.Unused.Put(id, idle); err != nil {
				return err
			}
			continue
		}
		if s.isNeeded(ctx, n) {
			continue // it is asked about again the next time
		}
		removed, err := s.removeIfUnchanged(ctx, n)
		if err != nil {
			return fmt.Errorf("remove unused image: %w", err)
		}
		if len(removed) > 0 {
			s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "removed an image that no container has used",
				slog.String("image_id", id), slog.String("names", strings.Join(n.tags, ", ")), slog.Duration("for", idle.For))
		}
		if err := s.cfg.Unused.Delete(id); err != nil {
			return err
		}
	}
	return nil
}

// idleLimit returns how long an image may be without a container, or zero if it is never removed.
func (s *Store) idleLimit(ctx context.Context, n *namedImage) time.Duration {
	switch {
	case n.builtByDeployment() && !s.pulled(ctx, n):
		return min(keepBuilt, cmp.Or(s.cfg.RemoveUnused, keepBuilt))
	case s.cfg.RemoveUnused > 0 && (s.pulled(ctx, n) || s.copied(ctx, n)):
		return s.cfg.RemoveUnused
	default:
		return 0
	}
}

// isNeeded reports whether the swarm needs an image that cannot be pulled again, or may do so.
func (s *Store) isNeeded(ctx context.Context, n *namedImage) bool {
	if n.builtByDeployment() && !s.pulled(ctx, n) {
		unneeded, _ := s.unreferenced(ctx, []*namedImage{n}) // none after an error
		return len(unneeded) == 0
	}
	return s.keeps(ctx, []*namedImage{n})[n.ID] || s.isUsedByTag(ctx, n)
}

// isUsedByTag reports whether the swarm is known to name a tag of an image that cannot be pulled again.
func (s *Store) isUsedByTag(ctx context.Context, n *namedImage) bool {
	s.mu.Lock()
	ask := s.referenced
	s.mu.Unlock()
	if ask == nil || len(n.tags) == 0 || s.pulled(ctx, n) {
		return false
	}
	referenced, _ := ask(ctx, n.tags) // after an error, keeps decides
	return slices.ContainsFunc(n.tags, func(tag string) bool { return slices.Contains(referenced, tag) })
}

// pulled reports whether an image came from a registry and so can be pulled again. A loaded or committed image
// exists nowhere else.
func (s *Store) pulled(ctx context.Context, n *namedImage) bool {
	labels := s.labels(ctx, n)
	return hasSource(labels) && labels[copyLabel] == ""
}

// copied reports whether an image came from another node.
func (s *Store) copied(ctx context.Context, n *namedImage) bool {
	return s.labels(ctx, n)[copyLabel] != ""
}

func (s *Store) labels(ctx context.Context, n *namedImage) map[string]string {
	info, err := s.cfg.Client.ContentStore().Info(ctx, n.target.Digest)
	if err != nil {
		return nil
	}
	return info.Labels
}
