package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// idFile lies in a volume's directory, beside its data and out of the reach of containers.
const idFile = "id"

// missingFile lies beside idFile from when the data was found missing until its directory is back.
const missingFile = "missing"

// validID matches an id. A file with anything else is damaged, and the volume gets a new id.
var validID = regexp.MustCompile(`^[0-9a-z]{25}$`)

// VolumeID implements runtime.VolumeIdentifier.
func (s *Store) VolumeID(_ context.Context, name string) (string, error) {
	v := s.get(name)
	switch {
	case v == nil:
		return "", docker.NoSuchVolume(name)
	case v.external():
		return "", nil
	}
	s.identifying.Lock()
	defer s.identifying.Unlock()
	path := filepath.Join(s.dir(name), idFile)
	if isMissing, err := s.trackLoss(name); err != nil {
		return "", err
	} else if isMissing {
		return "", docker.NoSuchVolume(name) // its data may be put back, so it keeps its id
	}
	data, err := os.ReadFile(path)
	if id := strings.TrimSpace(string(data)); validID.MatchString(id) {
		return id, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the id of volume %s: %w", name, err)
	}
	id, err := model.NewID(rand.Reader)
	if err == nil {
		err = writeID(s.dir(name), id)
	}
	if err != nil {
		return "", fmt.Errorf("write the id of volume %s: %w", name, err)
	}
	return id, nil
}

// trackLoss reports whether the data directory of a volume is missing. If it comes back empty, the volume loses its id:
// otherwise it would count as the former data, and replace its standby copy. The caller holds s.identifying.
func (s *Store) trackLoss(name string) (isMissing bool, _ error) {
	marker := filepath.Join(s.dir(name), missingFile)
	if _, err := os.Lstat(s.data(name)); errors.Is(err, fs.ErrNotExist) {
		if readID(s.dir(name)) != "" {
			_ = os.WriteFile(marker, nil, 0o600) // the loss must be reported even if this disk is broken
		}
		return true, nil
	}
	if _, err := os.Lstat(marker); err != nil {
		return false, nil //nolint:nilerr // no loss was noted
	}
	empty, err := isEmpty(s.data(name), lostAndFound)
	if err == nil && empty {
		err = os.RemoveAll(filepath.Join(s.dir(name), idFile))
	}
	if err == nil {
		err = os.Remove(marker)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // as for a link to a disk that is not mounted
		return false, fmt.Errorf("check volume %s, whose data was missing: %w", name, err)
	}
	return false, nil
}

// readID returns the id in the directory of a volume, "" if there is none.
func readID(dir string) string {
	data, _ := os.ReadFile(filepath.Join(dir, idFile)) // empty after an error
	return strings.TrimSpace(string(data))
}

func writeID(dir, id string) error {
	return atomicfile.Write(filepath.Join(dir, idFile), []byte(id+"\n"), 0o600)
}
