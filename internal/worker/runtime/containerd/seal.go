package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/raftstore"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
)

// hidden is the part of a task's container that is encrypted in its record. It belongs to the swarm, which
// may be locked. The rest of the record is what it takes to look after the container, and to remove it,
// without the key.
type hidden struct {
	Name     string
	Config   *container.Config
	Host     *container.HostConfig
	Mounts   []volumes.Mount          `json:",omitempty"`
	Overlays []runtime.OverlayRequest `json:",omitempty"`
	Sandbox  runtime.Sandbox
	Error    string            `json:",omitempty"`
	Health   *container.Health `json:",omitempty"`
}

// hide takes out of s what is to be sealed, and returns it.
func (s *saved) hide() hidden {
	h := hidden{
		Name: s.Name, Config: s.Config, Host: s.Host, Mounts: s.Mounts, Overlays: s.Overlays, Sandbox: s.Sandbox, Error: s.Error,
		Health: s.Health,
	}
	s.Name, s.Config, s.Host, s.Mounts, s.Overlays, s.Sandbox, s.Error, s.Health = "", nil, nil, nil, nil, runtime.Sandbox{}, "", nil
	return h
}

// fillPlaceholders fills a sealed record with placeholders until a key decrypts it.
func (s *saved) fillPlaceholders() {
	s.locked, s.Name = true, s.ID
	s.Config = &container.Config{Image: s.ImageID, Cmd: []string{"(locked)"}, Labels: map[string]string{model.TaskLabel: ""}}
	s.Host = &container.HostConfig{NetworkMode: "none"}
}

// reveal gives a record back what hide took out of it.
func (s *saved) reveal(h hidden) {
	s.locked, s.Sealed = false, nil
	s.Name, s.Config, s.Host, s.Mounts, s.Overlays, s.Sandbox = h.Name, h.Config, h.Host, h.Mounts, h.Overlays, h.Sandbox
	if s.Error == "" {
		s.Error = h.Error
	}
	if s.Health == nil {
		s.Health = h.Health
	}
}

func (s *saved) ofTask() bool {
	if s.Config == nil {
		return false
	}
	_, ok := s.Config.Labels[model.TaskLabel]
	return ok
}

// onDisk returns a record as it is written to disk. As soon as there is a key, those of tasks' containers
// and of their debug containers are sealed.
func (e *Engine) onDisk(s saved) (saved, error) {
	if s.locked {
		_ = s.hide() // drop the placeholders; Sealed holds the real values
		return s, nil
	}
	if !s.ofTask() && s.Beside == "" {
		return s, nil
	}
	keys, err := e.sealKeys()
	if err != nil || len(keys) == 0 {
		return s, err
	}
	plain, err := json.Marshal(s.hide())
	if err != nil {
		return s, fmt.Errorf("seal record of container %s: %w", s.ID, err)
	}
	s.Sealed, err = raftstore.Seal(keys[0], plain)
	return s, err
}

// sealKeys returns the keys of records, first the one to seal with; none before Unseal. When the node has
// left its swarm, the keys that it had serve until its containers are removed.
func (e *Engine) sealKeys() ([][]byte, error) {
	e.mu.Lock()
	from := e.keys
	e.mu.Unlock()
	if from == nil {
		return nil, nil
	}
	keys, err := from.TaskKeys()
	e.mu.Lock()
	defer e.mu.Unlock()
	if err == nil {
		e.lastKeys = keys
	} else if len(e.lastKeys) > 0 {
		keys, err = e.lastKeys, nil
	}
	return keys, err
}

// Unseal implements runtime.Sealer.
func (e *Engine) Unseal(ctx context.Context, keys runtime.Keys) error {
	ctx = e.ns(ctx)
	e.mu.Lock()
	e.keys = keys
	e.mu.Unlock()
	all, err := e.sealKeys()
	if err != nil {
		return fmt.Errorf("open records of containers: %w", err)
	}
	for _, c := range e.all() {
		if !e.unseal(ctx, c, all) {
			err = runtime.ErrNotResealed
		}
	}
	return err
}

// unseal opens a record, seals it with the first key on disk, and reports whether that is done. It does not wait for a
// transition of the container, which lasts as long as containerd or the OCI runtime hangs: the record is then saved
// afterwards.
func (e *Engine) unseal(ctx context.Context, c *record, keys [][]byte) bool {
	if sealed := e.reveal(ctx, c, keys); sealed || !needsSealing(e.view(c)) {
		return true
	}
	saveAndRelease := func() bool {
		defer c.release()
		s := e.view(c)
		if !needsSealing(s) {
			return true
		}
		err := e.save(s)
		if err != nil {
			e.log.LogAttrs(ctx, slog.LevelError, "record of a task's container was not saved", slog.String("container_id", c.id),
				slog.Any("error", err))
		}
		return err == nil
	}
	if c.tryAcquire() {
		return saveAndRelease()
	}
	e.background(func(life context.Context) {
		if c.acquire(life) == nil {
			saveAndRelease()
		}
	})
	return false
}

func needsSealing(s saved) bool {
	return s.ofTask() && !s.locked && s.Status != container.StateRemoving
}

// reveal opens a record if it is locked, and reports whether it is known to be sealed with the first key.
func (e *Engine) reveal(ctx context.Context, c *record, keys [][]byte) bool {
	s := e.view(c)
	if !s.locked {
		return false
	}
	plain, err := raftstore.Open(s.Sealed, keys[0])
	fresh := err == nil
	if !fresh {
		plain, err = raftstore.Open(s.Sealed, keys[1:]...)
	}
	var h hidden
	if err == nil {
		err = json.Unmarshal(plain, &h)
	}
	if err != nil || h.Config == nil || h.Host == nil {
		// It belongs to another swarm, or is damaged. It stays as it is, and can be removed.
		e.log.LogAttrs(ctx, slog.LevelWarn, "record of a task's container cannot be opened", slog.String("container_id", c.id),
			slog.Any("error", err))
		return false
	}
	h.Mounts = e.relocate(h.Mounts)
	e.mu.Lock()
	if e.containers[c.id] != c { // it was removed meanwhile
		e.mu.Unlock()
		return false
	}
	if e.index.Add(c.id, h.Name) != nil { // another container took the name in the meantime
		h.Name = c.id
	}
	c.reveal(h)
	s, adopted := c.saved, c.adopted
	e.mu.Unlock()
	if isRunning(s) && adopted { // a later adopt rejoins it too
		e.rejoin(ctx, c, s)
	} else {
		e.forward(c)
	}
	return fresh
}

// errLockedContainer refuses to start a container whose configuration is sealed.
func errLockedContainer(id string) error {
	return model.Errorf(model.Unavailable,
		"container %s belongs to a task of a swarm that is locked: unlock it first with `skep unlock`", id)
}
