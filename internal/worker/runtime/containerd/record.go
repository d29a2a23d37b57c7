package containerd

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"golang.org/x/sync/semaphore"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/oom"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/userns"
)

var errNotModified = runtime.ErrNotModified

// saved is what is kept of a container on disk.
type saved struct {
	ID       string
	Name     string
	Created  time.Time
	ImageID  string
	Config   *container.Config
	Host     *container.HostConfig
	Mounts   []volumes.Mount
	Anon     []string // names of anonymous volumes
	HasFiles bool
	HasNet   bool // the network knows the container
	// HasSecretEnv is set if secret variables are stored with its files.
	HasSecretEnv bool `json:",omitempty"`
	netconfig.Attachments
	// Links are its links to other containers on the local network.
	Links []netconfig.Link `json:",omitempty"`
	// Limited is set if its root file system has the limit that Host.StorageOpt names. Older records have none.
	Limited bool `json:",omitempty"`
	// UserNS is the mapping of its user namespace. It is not sealed, so that the range stays reserved on a locked node.
	UserNS userns.Mapping `json:",omitzero"`
	// ProcessLabel and MountLabel are its SELinux labels. They are not sealed, for the same reason.
	ProcessLabel string `json:",omitempty"`
	MountLabel   string `json:",omitempty"`
	// Beside is set for a debug container, as in runtime.CreateOptions.
	Beside string `json:",omitempty"`

	Status     container.ContainerState
	Pid        int
	ExitCode   int
	Error      string
	OOMKilled  bool
	Started    time.Time
	Finished   time.Time
	Restarts   int
	ManualStop bool
	Group      string // the shim that serves the running task
	BootID     string // of the machine when it was started
	Sandbox    runtime.Sandbox
	Shm        string // the directory of the machine that the running container sees as /dev/shm, if others may too
	Health     *container.Health
	// LastOOMKill is that of the current or last run, and OOMCounts are its cgroup's counts at that time.
	LastOOMKill runtime.OOMKill `json:",omitzero"`
	OOMCounts   oom.Counts      `json:",omitzero"`

	// Sealed is the rest of the record of a task's container, on disk and while locked.
	Sealed []byte `json:",omitempty"`
	locked bool   // no key has opened Sealed yet
}

// record is one container. Engine.mu guards everything but id, sem and counting.
type record struct {
	id  string
	sem chan struct{} // one token; serializes state transitions
	saved

	counting sync.Mutex  // serializes countOOMKills
	rootfs   []rootMount // how to mount the snapshot
	execTask ctd.Task    // of the last run that had an exec; may be nil
	adopted  bool        // reconcile has found it running
	starting bool
	removing bool
	held     int           // restarts under way, during which it does not remove itself
	ready    chan struct{} // closed when the starting task's streams can be attached
	exited   chan struct{} // closed when the current run ends
	waiters  runtime.Waiters
	attaches int                // attach calls that want to be connected before the start
	timer    *time.Timer        // a pending restart
	retry    *backoff.Backoff   // delays of restarts; nil before the first run of this process
	began    time.Time          // start of the current run, on the monotonic clock
	watching context.CancelFunc // ends health checks
	checking sync.Mutex         // held while a health check runs

	execStarts *semaphore.Weighted // an exec holds one unit while it starts, and Freeze holds all
	freezes    atomic.Uint64       // counts the calls of Freeze
}

func newRecord(s saved) *record {
	c := &record{id: s.ID, sem: make(chan struct{}, 1), saved: s, ready: make(chan struct{}), execStarts: semaphore.NewWeighted(maxExecStarts)}
	c.sem <- struct{}{}
	return c
}

// acquire waits for exclusive access to the container's state transitions. The caller must release it.
func (c *record) acquire(ctx context.Context) error {
	select {
	case <-c.sem:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// tryAcquire is a non-blocking acquire, for work that a transition in progress would do anyway.
func (c *record) tryAcquire() bool {
	select {
	case <-c.sem:
		return true
	default:
		return false
	}
}

func (c *record) release() { c.sem <- struct{}{} }

func (c *record) running() bool {
	return c.Status == container.StateRunning || c.Status == container.StatePaused
}

// find returns the container that ref means.
func (e *Engine) find(ref string) (*record, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.findLocked(ref)
}

func (e *Engine) findLocked(ref string) (*record, error) {
	id, err := e.index.Resolve(ref)
	if err != nil {
		_, id = e.behindLink(ref)
		if id == "" {
			return nil, err
		}
	}
	c := e.containers[id]
	if c == nil { // reserved, not created yet
		return nil, docker.NoSuchContainer(ref)
	}
	return c, nil
}

// acquire finds a container and acquires it; the caller releases it.
func (e *Engine) acquire(ctx context.Context, ref string) (*record, error) {
	c, err := e.find(ref)
	if err != nil {
		return nil, err
	}
	if err := c.acquire(ctx); err != nil {
		return nil, err
	}
	e.mu.Lock()
	gone := e.containers[c.id] != c
	e.mu.Unlock()
	if gone {
		c.release()
		return nil, docker.NoSuchContainer(ref)
	}
	return c, nil
}

// view returns a copy of a container's record.
func (e *Engine) view(c *record) saved {
	e.mu.Lock()
	defer e.mu.Unlock()
	return c.saved
}

// change edits a container's record and writes it to disk.
func (e *Engine) change(c *record, edit func(*saved)) error {
	e.mu.Lock()
	edit(&c.saved)
	s := c.saved
	e.mu.Unlock()
	return e.save(s)
}

// mountsOf returns the mounts of the container that ref means.
func (e *Engine) mountsOf(ref string) ([]volumes.Mount, error) {
	c, err := e.find(ref)
	if err != nil { // if it were NotFound, clients would pull the image and try again
		return nil, model.Errorf(model.Invalid, "%w", err)
	}
	return e.view(c).Mounts, nil
}

// volumeUsers returns the ids of the containers that mount a volume.
func (e *Engine) volumeUsers(name string) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	var out []string
	for id, c := range e.containers {
		if slices.ContainsFunc(c.Mounts, func(m volumes.Mount) bool { return m.Name == name }) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// volumeRuns reports whether a container other than except mounts a volume and runs or is being started.
// What a locked one mounts is not known.
func (e *Engine) volumeRuns(name, except string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, c := range e.containers {
		if id == except || !c.running() && !c.starting {
			continue
		}
		if c.locked || slices.ContainsFunc(c.Mounts, func(m volumes.Mount) bool { return m.Name == name }) {
			return true
		}
	}
	return false
}

// imageUsers returns the containers of each image, by image id.
func (e *Engine) imageUsers() map[string][]images.User {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := map[string][]images.User{}
	for _, c := range e.containers {
		ids := []string{c.ImageID}
		for _, m := range c.Mounts {
			if m.Image != nil && !slices.Contains(ids, m.Image.ID) {
				ids = append(ids, m.Image.ID)
			}
		}
		for _, id := range ids {
			out[id] = append(out[id], images.User{ID: c.id, Running: c.running()})
		}
	}
	return out
}

func (e *Engine) emit(c *record, action events.Action, extra ...string) {
	s := e.view(c)
	e.bus.Publish(docker.ContainerEvent(action, s.ID, s.Name, s.Config, extra...))
}

// all returns every container, newest first.
func (e *Engine) all() []*record {
	e.mu.Lock()
	defer e.mu.Unlock()
	out := make([]*record, 0, len(e.containers))
	for _, c := range e.containers {
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b *record) int {
		if n := b.Created.Compare(a.Created); n != 0 {
			return n
		}
		return strings.Compare(a.id, b.id)
	})
	return out
}
