package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strings"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// anonymousLabel marks anonymous volumes, as in Docker.
const anonymousLabel = "com.docker.volume.anonymous"

// anonymous names the volume of a request that names none.
func anonymous(req volume.CreateRequest) (volume.CreateRequest, error) {
	id, err := docker.NewContainerID(rand.Reader)
	if err != nil {
		return req, err
	}
	labels := map[string]string{anonymousLabel: ""}
	maps.Copy(labels, req.Labels)
	req.Name, req.Labels = id, labels
	return req, nil
}

// note adds an anonymous volume to a request's journal before the volume is created, so that the next daemon can
// clean up after an interrupted container creation.
func note(journal, name string) error {
	f, err := os.OpenFile(journal, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("record anonymous volume: %w", err)
	}
	_, err = f.WriteString(name + "\n")
	err = errors.Join(err, f.Close())
	if err != nil {
		return fmt.Errorf("record anonymous volume: %w", err)
	}
	return nil
}

// RemoveUnfinished removes the volumes in the journal of a container that was never finished. Without
// a journal there are none.
func (s *Store) RemoveUnfinished(ctx context.Context, journal string) error {
	list, err := os.ReadFile(journal)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list anonymous volumes of an unfinished container: %w", err)
	}
	for name := range strings.FieldsSeq(string(list)) {
		if !docker.IsContainerID(name) { // cut short
			continue
		}
		if err := s.RemoveVolume(ctx, name, true); err != nil {
			return err
		}
		if err := s.removeDir(ctx, name); err != nil { // of a volume without a record
			return err
		}
	}
	return nil
}
