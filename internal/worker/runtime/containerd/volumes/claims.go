package volumes

import (
	"context"
	"crypto/rand"
	"slices"

	"github.com/skep-dev/skep/internal/core/model"
)

// A container that is being created has no record yet, so Config.Users does not report it. Until it has one or its
// creation fails, it claims its volumes, which prevents their removal. Starting containers and `docker cp` also
// claim volumes, which prevents unmounting.

// claim marks a volume as in use by a container until Release.
func (s *Store) claim(name, container string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims[name] = append(s.claims[name], container)
}

// WithData calls f with the directory of a volume's data. Until f returns, the volume can be neither removed nor moved.
func (s *Store) WithData(ctx context.Context, name string, f func(dir string) error) error {
	user := "skep cp " + rand.Text()
	s.claim(name, user)
	defer s.Release(context.WithoutCancel(ctx), user)
	switch id, err := s.VolumeID(ctx, name); {
	case model.KindOf(err) == model.NotFound:
		return model.Errorf(model.NotFound, "there is no volume %s: `skep volume ls` lists the volumes; an old copy can be read only "+
			"after `skep volume revert`", name)
	case err != nil:
		return err
	case id == "":
		return model.Errorf(model.Precondition, "the data of volume %s is not on the node's disk: copy through a running task, "+
			"as SERVICE:PATH", name)
	}
	if err := s.checkUnlocked(name); err != nil {
		return err
	}
	if err := s.markMounted(name); err != nil {
		return err
	}
	return f(s.data(name))
}

// Release drops a container's claims and unmounts the claimed volumes that are now unused.
func (s *Store) Release(ctx context.Context, container string) {
	for _, name := range s.release(container) {
		s.detachIdle(ctx, name, "")
	}
}

// release returns the volumes that the container had claimed.
func (s *Store) release(container string) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, by := range s.claims {
		if slices.Contains(by, container) {
			names = append(names, name)
		}
		by = slices.DeleteFunc(by, func(id string) bool { return id == container })
		if len(by) > 0 {
			s.claims[name] = by
		} else {
			delete(s.claims, name)
		}
	}
	return names
}

// users returns the ids of the containers that mount a volume or are about to. The caller holds mu.
func (s *Store) users(name string) []string {
	ids := slices.Concat(s.cfg.Users(name), s.claims[name])
	slices.Sort(ids)
	return slices.Compact(ids)
}
