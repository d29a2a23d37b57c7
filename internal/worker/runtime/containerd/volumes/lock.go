package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// These files lie beside a volume's data, like idFile.
const (
	// lockFile prevents containers from starting on the volume. It holds the ID of a transfer, and on a second line what
	// that does.
	lockFile = "lock"
	// pruneGuardFile and removeGuardFile hold the name of a service whose data the volume is.
	pruneGuardFile  = "no-prune"
	removeGuardFile = "no-remove"
)

// lockOf returns the ID of the transfer that has locked a volume, and what it does. Both are "" without a lock.
func (s *Store) lockOf(name string) (id, what string, _ error) {
	text, err := os.ReadFile(filepath.Join(s.dir(name), lockFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", nil
	}
	id, what, _ = strings.Cut(strings.TrimSpace(string(text)), "\n")
	return id, what, err
}

// checkUnlocked returns an error for a locked volume. A caller that is about to use the volume claims it first.
func (s *Store) checkUnlocked(name string) error {
	id, what, err := s.lockOf(name)
	if err != nil || id == "" {
		return err
	}
	return s.locked(model.Unavailable, name, what)
}

func (s *Store) locked(kind model.Kind, name, what string) error {
	return model.Errorf(kind, "volume %s is locked for %s. If `skep volume ls` no longer shows that, find the newest copy "+
		"and choose it with `skep volume assign SERVICE NODE`; outside a swarm, delete %s", name, what, filepath.Join(s.dir(name), lockFile))
}

// LockVolumes implements runtime.VolumeTransfers.
func (s *Store) LockVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, func(v *skepv1.TransferredVolume) error {
		if isNew(s.dir(v.GetName()), v) { // the call was delayed
			return nil
		}
		if err := s.checkOld(ctx, t, v); err != nil || s.get(v.GetName()) == nil {
			return err
		}
		what := "its move to node " + t.GetTo()
		if t.GetKind() != skepv1.VolumeTransfer_MOVE {
			what = "its replacement with another copy on node " + t.GetTo()
		}
		if id, _, _ := s.lockOf(v.GetName()); id != t.GetId() {
			err := os.MkdirAll(s.dir(v.GetName()), 0o755)
			if err == nil {
				err = atomicfile.Write(filepath.Join(s.dir(v.GetName()), lockFile), []byte(t.GetId()+"\n"+what+"\n"), 0o600)
			}
			if err := s.wrote(err); err != nil {
				return fmt.Errorf("lock volume %s: %w", v.GetName(), err)
			}
		}
		return s.checkIdle(v.GetName())
	})
}

// checkIdle returns an error while a container runs on a volume, or is about to.
func (s *Store) checkIdle(name string) error {
	s.mu.Lock()
	claimed := len(s.claims[name]) > 0
	s.mu.Unlock()
	if claimed || s.cfg.Running(name, "") {
		return model.Errorf(model.Conflict, "a container still uses volume %s", name)
	}
	return nil
}

// UnlockVolumes implements runtime.VolumeTransfers.
func (s *Store) UnlockVolumes(_ context.Context, names []string) error {
	for _, name := range names {
		if docker.ValidateVolumeName(name) != nil { // it belongs to a plugin
			continue
		}
		if err := s.unlock(s.dir(name)); err != nil {
			return err
		}
	}
	return nil
}

// unlock removes the lock from the directory of a volume or of a hidden copy.
func (s *Store) unlock(dir string) error {
	err := os.Remove(filepath.Join(dir, lockFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return s.wrote(errors.Join(err, atomicfile.SyncDir(dir)))
}

// GuardVolume implements runtime.VolumeGuard.
func (s *Store) GuardVolume(_ context.Context, name, service string, strict bool) error {
	file := pruneGuardFile
	if strict {
		file = removeGuardFile
	}
	if v := s.get(name); v == nil || v.external() || s.guard(name, file) == service {
		return nil
	}
	return atomicfile.Write(filepath.Join(s.dir(name), file), []byte(service), 0o600)
}

func (s *Store) guard(name, file string) (service string) {
	text, _ := os.ReadFile(filepath.Join(s.dir(name), file)) // most volumes have none
	return string(text)
}

// spared reports whether PruneVolumes must leave a volume alone.
func (s *Store) spared(name string) bool {
	return s.guard(name, pruneGuardFile) != "" || s.guard(name, removeGuardFile) != "" || s.checkUnlocked(name) != nil
}

// checkRemovable returns why a user may not remove a volume, apart from its containers.
func (s *Store) checkRemovable(name string, force bool) error {
	if s.get(name) == nil {
		return nil
	}
	if err := s.checkUnlocked(name); err != nil {
		return model.Wrap(model.Conflict, err, "remove "+name)
	}
	if service := s.guard(name, removeGuardFile); service != "" && !force {
		return model.Errorf(model.Conflict, "remove %s: the volume holds the data of service %s: to delete that, use --force", name, service)
	}
	return nil
}
