package containerd

import (
	"io/fs"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// containerRecords is the kind of a container's record, which is a saved.
func containerRecords() records.Kind {
	return records.Kind{Name: "containers", Lost: func(folder fs.FileInfo) any {
		if !docker.IsContainerID(folder.Name()) {
			return nil
		}
		return lostContainer(folder.Name(), folder.ModTime())
	}}
}

// lostContainer returns a placeholder for a container whose record is lost. It is marked running so that a live
// container is left alone; its files can still be copied out.
func lostContainer(id string, created time.Time) saved {
	const lost = "(lost)"
	return saved{
		ID: id, Name: "lost-" + id[:12], Created: created.UTC(), ImageID: lost, Status: container.StateRunning, Started: created.UTC(),
		Config: &container.Config{Image: lost, Cmd: []string{lost}}, Host: &container.HostConfig{NetworkMode: "none"},
		Error: "the settings of this container were lost with containers.db: copy out what you need and remove it",
	}
}

// openRecords opens the database of everything that outlives this process.
func (e *Engine) openRecords() (err error) {
	e.db, err = records.Open(e.cfg.Root, e.log, containerRecords(), volumes.Records(), images.Unused(), images.Inventory())
	if err != nil {
		return err
	}
	e.records = e.db.Bucket(containerRecords())
	return nil
}

// save writes a container's record to disk.
func (e *Engine) save(s saved) error {
	s, err := e.onDisk(s)
	if err != nil {
		return err
	}
	return e.records.Put(s.ID, s)
}

// load reads the containers that are on record.
func (e *Engine) load() error {
	return e.records.Load(func(id string, decode func(into any) error) error {
		var s saved
		if err := decode(&s); err != nil || s.ID != id || s.Config == nil && len(s.Sealed) == 0 {
			s = lostContainer(id, time.Now())
		}
		if len(s.Sealed) > 0 {
			s.fillPlaceholders()
		}
		if err := e.index.Add(s.ID, s.Name); err != nil { // one bad record must not prevent startup
			e.log.Warn("container is named by its ID because another one has its name", slog.String("container_id", s.ID), slog.Any("error", err))
			s.Name = s.ID
			if err := e.index.Add(s.ID, s.Name); err != nil {
				return err
			}
		}
		s.Mounts = e.relocate(s.Mounts)
		e.idRanges.Hold(s.ID, s.UserNS)
		reserveLabel(s.ProcessLabel)
		c := newRecord(s)
		if c.running() {
			c.exited = make(chan struct{})
		}
		e.containers[s.ID] = c
		return nil
	})
}
