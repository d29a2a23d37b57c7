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
	// nextLockFile has no effect until it is renamed to lockFile.
	nextLockFile = "lock.next"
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

// lockedBy reports whether a transfer has locked a volume.
func (s *Store) lockedBy(t *skepv1.VolumeTransfer, name string) bool {
	id, _, _ := s.lockOf(name) // "" after an error
	return id == t.GetId()
}

// LockVolumes implements runtime.VolumeTransfers.
func (s *Store) LockVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return s.eachVolume(ctx, t, s.withRoom(func(v *skepv1.TransferredVolume) error {
		if isNew(s.dir(v.GetName()), v) { // the call was delayed
			return nil
		}
		if err := s.checkOld(ctx, t, v); err != nil || s.get(v.GetName()) == nil {
			return err
		}
		return s.lock(t, v.GetName())
	}))
}

// lock locks a volume for a transfer, unless another has, and then returns the error of checkIdle.
func (s *Store) lock(t *skepv1.VolumeTransfer, name string) error {
	switch id, what, err := s.lockOf(name); {
	case err != nil:
		return err
	case id == "":
		err = s.prepareLock(t, name)
		if err == nil {
			err = atomicfile.Replace(filepath.Join(s.dir(name), nextLockFile), filepath.Join(s.dir(name), lockFile))
		}
		if err := s.wrote(err); err != nil {
			return fmt.Errorf("lock volume %s: %w", name, err)
		}
	case id != t.GetId():
		return s.locked(model.Precondition, name, what)
	}
	return s.checkIdle(name)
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
		if err := s.unlockVolume(name); err != nil {
			return err
		}
	}
	return nil
}

// unlockVolume removes the lock from a volume, once that has all entries of the copy whose ID it has.
func (s *Store) unlockVolume(name string) error {
	if s.checkUnlocked(name) == nil {
		return nil
	}
	if err := s.unstash(name, readID(s.dir(name))); err != nil {
		return err
	}
	return s.unlock(s.dir(name))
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
	if v := s.get(name); v == nil || v.external() || s.guard(name, file) != "" { // several services may mount it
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
