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
	if _, err := os.Lstat(s.data(name)); errors.Is(err, fs.ErrNotExist) {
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

// readID returns the id in the directory of a volume, "" if there is none.
func readID(dir string) string {
	data, _ := os.ReadFile(filepath.Join(dir, idFile)) // empty after an error
	return strings.TrimSpace(string(data))
}

func writeID(dir, id string) error {
	return atomicfile.Write(filepath.Join(dir, idFile), []byte(id+"\n"), 0o600)
}
