package volumes

import (
	"context"
	"errors"
	"io/fs"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// lostAndFound is the directory that a new file system has.
const lostAndFound = "lost+found"

// VolumeEmpty implements runtime.VolumeContents.
func (s *Store) VolumeEmpty(_ context.Context, name string) (bool, error) {
	switch v := s.get(name); {
	case v == nil:
		return false, docker.NoSuchVolume(name)
	case v.external():
		return false, nil
	}
	empty, err := isEmpty(s.data(name), lostAndFound)
	if errors.Is(err, fs.ErrNotExist) {
		return false, docker.NoSuchVolume(name)
	}
	return empty, err
}
