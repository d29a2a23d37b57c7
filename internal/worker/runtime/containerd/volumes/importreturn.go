package volumes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// The directories beside the data of Docker's volume, by the suffix of their names.
const (
	// returningSuffix marks the copy of the node's volume, while it is being made.
	returningSuffix = ".from-skep"
	// keptSuffix, which a time follows, marks Docker's former data.
	keptSuffix = ".before-skep-"
)

// returnImport runs one round of the copy of a volume to Docker. For client.ImportReturn, it then gives that copy to
// Docker, and returns where the former data is.
func (s *Store) returnImport(ctx context.Context, req *client.VolumeImport) (kept string, _ error) {
	data, err := dockerData(req)
	if err != nil {
		return "", err
	}
	if s.get(req.Volume) == nil {
		return "", docker.NoSuchVolume(req.Volume)
	}
	if !s.wasMounted(req.Volume) {
		return "", nil
	}
	if mounted, _ := mountinfo.Mounted(data); mounted { // the exchange reports other failures
		return "", model.Errorf(model.Precondition, "a file system is mounted at %s, so its data cannot be exchanged: "+
			"copy the files of volume %s there with `skep cp`", data, req.Volume)
	}
	final, returning := req.Action == client.ImportReturn, data+returningSuffix
	if err := s.checkUnlocked(req.Volume); err != nil {
		return "", err
	}
	if err := s.checkIdle(req.Volume); err != nil && final {
		return "", err
	}
	from, err := filepath.EvalSymlinks(s.data(req.Volume))
	if err == nil {
		err = os.MkdirAll(returning, 0o700)
	}
	if err == nil {
		err = s.imports.round(ctx, from, returning)
	}
	if err != nil {
		return "", fmt.Errorf("copy volume %s to Docker: %w", req.Volume, err)
	}
	if !final {
		return "", nil
	}
	s.imports.end(returning)
	if err := s.checkIdle(req.Volume); err != nil {
		return "", err
	}
	kept, err = s.exchange(returning, data)
	if err != nil {
		return "", fmt.Errorf("give volume %s to Docker: %w", req.Volume, err)
	}
	return kept, s.wrote(atomicfile.Write(filepath.Join(s.dir(req.Volume), untouchedFile), nil, 0o600))
}

// exchange puts a directory in the place of Docker's data, and returns where that is now. The copy first gets the name
// that the former data will have: after a crash, no later round can take that data for its own copy and overwrite it.
func (s *Store) exchange(returning, data string) (kept string, _ error) {
	kept = data + keptSuffix + time.Now().UTC().Format("20060102-150405.000")
	if err := s.rename(returning, kept); err != nil {
		return "", err
	}
	if err := unix.Renameat2(unix.AT_FDCWD, kept, unix.AT_FDCWD, data, unix.RENAME_EXCHANGE); err != nil {
		return "", errors.Join(err, s.rename(kept, returning))
	}
	return kept, s.wrote(atomicfile.SyncDir(filepath.Dir(data)))
}
