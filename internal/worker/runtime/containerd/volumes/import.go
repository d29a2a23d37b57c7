package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// An imported volume is copied into importsDir/NAME, where no container can mount it, and enters Config.Dir by one rename
// when it is complete. So a volume that has the labels of an import is never a partial copy.
const (
	importsDir = transfersDir + "/imports"
	// importExpiry is how long a hidden copy waits for its next round. Docker has the original.
	importExpiry = 7 * 24 * time.Hour
	// untouchedFile lies beside the data of a volume while Docker has the same data: from an import or a return until a
	// container starts on the volume.
	untouchedFile = "untouched"
)

// ImportVolume does what client.ImportAction describes.
func (s *Store) ImportVolume(ctx context.Context, req *client.VolumeImport) (*client.VolumeImportResult, error) {
	if req.Action == client.ImportInspect {
		return s.inspectImport(ctx, req)
	}
	if err := docker.ValidateVolumeName(req.Volume); err != nil {
		return nil, err
	}
	unlock, err := s.transferring.Lock(ctx, importsDir+"/"+req.Volume)
	if err != nil {
		return nil, err
	}
	defer unlock()
	result := new(client.VolumeImportResult)
	switch req.Action {
	case client.ImportCopy:
		err = s.copyImport(ctx, req)
	case client.ImportInstall:
		err = s.checkReplaceable(req.Volume, req.Replace)
		if err == nil {
			err = s.copyImport(ctx, req)
		}
		if err == nil {
			s.imports.end(s.importData(req.Volume))
			err = s.installImport(req.Volume, req.Labels, req.Replace)
		}
	case client.ImportCancel:
		s.imports.end(s.importData(req.Volume))
		err = os.RemoveAll(s.importDir(req.Volume))
	case client.ImportCopyBack, client.ImportReturn:
		result.Kept, err = s.returnImport(ctx, req)
	default:
		err = model.Errorf(model.Invalid, "unknown action %q", req.Action)
	}
	result.Mounted = s.wasMounted(req.Volume)
	return result, err
}

func (s *Store) importDir(name string) string { return filepath.Join(s.cfg.Dir, importsDir, name) }

func (s *Store) importData(name string) string { return filepath.Join(s.importDir(name), "_data") }

// dockerData returns the directory with the data of Docker's volume.
func dockerData(req *client.VolumeImport) (string, error) {
	if !filepath.IsAbs(req.DockerRoot) || !docker.IsContainerID(req.DockerContainer) || docker.ValidateVolumeName(req.DockerVolume) != nil {
		return "", model.Errorf(model.Invalid, "the request needs Docker's data root, the name of its volume and the ID of a container")
	}
	if !isDir(filepath.Join(req.DockerRoot, "containers", req.DockerContainer)) {
		return "", model.Errorf(model.Precondition, "this node cannot see the data root %s of that Docker Engine: use the Skep node on its host",
			req.DockerRoot)
	}
	dir, err := filepath.EvalSymlinks(filepath.Join(req.DockerRoot, "volumes", req.DockerVolume, "_data"))
	return dir, model.Wrap(model.NotFound, err, "find the data of Docker's volume "+req.DockerVolume)
}

func (s *Store) inspectImport(ctx context.Context, req *client.VolumeImport) (*client.VolumeImportResult, error) {
	free, err := freeBytes(s.cfg.Dir)
	if err != nil {
		return nil, err
	}
	result := &client.VolumeImportResult{Free: int64(free)}
	if req.Volume != "" {
		if err := docker.ValidateVolumeName(req.Volume); err != nil {
			return nil, err
		}
		result.Mounted = s.wasMounted(req.Volume)
		if err := s.checkReplaceable(req.Volume, true); err != nil {
			result.Obstacle = err.Error()
		}
		result.Staged, err = walkSize(ctx, s.importDir(req.Volume), allocated)
		if err != nil {
			return nil, err
		}
	}
	if req.DockerVolume == "" {
		return result, nil
	}
	from, err := dockerData(req)
	if err != nil {
		return nil, err
	}
	return result, safepath.Walk(ctx, from, func(e *safepath.Entry) error {
		result.Size += allocated(&e.Stat) / int64(max(1, linksOf(e)))
		if !e.Is(unix.S_IFDIR) {
			result.Files++
		}
		if changed := time.Unix(e.Stat.Ctim.Unix()); changed.After(result.Changed) {
			result.Changed = changed
		}
		return nil
	})
}

// linksOf returns the number of names that share the blocks of an entry.
func linksOf(e *safepath.Entry) uint64 {
	if e.Is(unix.S_IFDIR) {
		return 1
	}
	return uint64(e.Stat.Nlink) //nolint:unconvert // it has 32 bits on some architectures
}

// copyImport runs one round of the copy of Docker's volume.
func (s *Store) copyImport(ctx context.Context, req *client.VolumeImport) error {
	from, err := dockerData(req)
	if err != nil {
		return err
	}
	now := time.Now()
	if err := errors.Join(s.makeHidden(s.importData(req.Volume)), os.Chtimes(s.importDir(req.Volume), now, now)); err != nil {
		return err
	}
	if err := s.imports.round(ctx, from, s.importData(req.Volume)); err != nil {
		return fmt.Errorf("copy Docker's volume %s: %w", req.DockerVolume, err)
	}
	return nil
}

// wasMounted reports whether a volume exists, and may have data that Docker lacks.
func (s *Store) wasMounted(name string) bool {
	_, err := os.Lstat(filepath.Join(s.dir(name), untouchedFile))
	return err != nil && (s.get(name) != nil || isDir(s.dir(name)))
}

// markMounted records, before a container may write to a volume, that its data may differ from Docker's.
func (s *Store) markMounted(name string) error {
	path := filepath.Join(s.dir(name), untouchedFile)
	if _, err := os.Lstat(path); err != nil { // removing a missing file fails on a read-only disk
		return nil //nolint:nilerr // most volumes have none
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("mark volume %s as used: %w", name, err)
	}
	return atomicfile.SyncDir(s.dir(name))
}

// checkReplaceable returns why an import may not take the place of a volume, or nil.
func (s *Store) checkReplaceable(name string, replace bool) error {
	if s.get(name) == nil && !isDir(s.dir(name)) {
		return nil
	}
	if s.wasMounted(name) && !replace {
		return model.Errorf(model.Exists, "a container of Skep may have written to volume %s: --replace-volumes deletes that data", name)
	}
	if why := s.fixed(name); why != "" && s.get(name) != nil {
		return model.Errorf(model.Precondition, "volume %s cannot be replaced, because %s", name, why)
	}
	return errors.Join(s.checkUnlocked(name), s.checkIdle(name))
}

// installImport makes the complete hidden copy a volume. The caller holds the lock of that import.
func (s *Store) installImport(name string, labels map[string]string, replace bool) error {
	if err := s.checkReplaceable(name, replace); err != nil {
		return err
	}
	if err := s.wrote(atomicfile.Write(filepath.Join(s.importDir(name), untouchedFile), nil, 0o600)); err != nil {
		return err
	}
	if isDir(s.dir(name)) {
		trash, err := s.Scratch()
		if err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(trash) }() // or else the next daemon does
		if err := s.hide(name, filepath.Join(trash, name)); err != nil {
			return err
		}
	}
	if err := s.rename(s.importDir(name), s.dir(name)); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.all, name) // the record of a volume whose directory was missing has other labels
	s.mu.Unlock()
	return s.register(name, labels)
}

// removeExpiredImports deletes the hidden copies of imports that were never completed.
func (s *Store) removeExpiredImports() error {
	entries, _ := os.ReadDir(filepath.Join(s.cfg.Dir, importsDir)) // most nodes have none
	var errs []error
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > importExpiry {
			errs = append(errs, os.RemoveAll(s.importDir(e.Name())))
		}
	}
	return errors.Join(errs...)
}
