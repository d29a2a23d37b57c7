package containerd

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// ociRuntime is an OCI runtime with its seccomp filters.
type ociRuntime struct {
	supervise.Runtime

	filters *filterCache
}

// chooseAgainAfter is how long the failure to find a runtime is remembered.
const chooseAgainAfter = 2 * time.Second

// runtimes chooses the node's OCI runtime, again whenever that is uninstalled, and finds the one that a container asks
// for by name.
type runtimes struct {
	choice    supervise.Choice
	filterDir string
	log       *slog.Logger
	usual     atomic.Pointer[ociRuntime] // the default runtime; nil before one has worked

	mu      sync.Mutex  // held while a runtime is tried
	other   *ociRuntime // nil until a container has asked for it and it has passed its test
	failure error       // why no runtime worked at the time failed
	failed  time.Time
}

func (r *ociRuntime) isInstalled() bool {
	if r == nil {
		return false
	}
	_, err := os.Stat(r.Path)
	return err == nil
}

// last returns the node's runtime as it was last chosen, without a check. It is zero if none has worked yet.
func (r *runtimes) last() supervise.Runtime {
	if usual := r.usual.Load(); usual != nil {
		return usual.Runtime
	}
	return supervise.Runtime{}
}

// current returns the node's runtime, or the error that no OCI runtime works.
func (r *runtimes) current(ctx context.Context) (*ociRuntime, error) {
	if usual := r.usual.Load(); usual.isInstalled() {
		return usual, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.usual.Load()
	if before.isInstalled() {
		return before, nil
	}
	if r.failure != nil && time.Since(r.failed) < chooseAgainAfter {
		return nil, r.failure
	}
	choice := r.choice
	choice.ForeignContainerd = choice.ForeignContainerd && before == nil // the shim can give crun its mounts, at a cost
	found, err := r.choose(context.WithoutCancel(ctx), choice)
	r.failure, r.failed = err, time.Now()
	if err != nil {
		return nil, err
	}
	if before != nil {
		r.log.LogAttrs(ctx, slog.LevelWarn, "the OCI runtime was uninstalled: new containers use another", slog.String("before", before.Path),
			slog.String("now", found.Path))
	}
	r.usual.Store(found)
	return found, nil
}

func (r *runtimes) choose(ctx context.Context, choice supervise.Choice) (*ociRuntime, error) {
	found, err := supervise.Choose(ctx, choice)
	if err != nil {
		return nil, err
	}
	return &ociRuntime{found, newFilterCache(ctx, r.filterDir, found, choice)}, nil
}

// runtimeName returns the runtime that HostConfig.Runtime means; "" is the node's.
func runtimeName(asked string) (string, error) {
	switch asked {
	case "", "crun", "runc":
		return asked, nil
	case "io.containerd.runc.v2":
		return "runc", nil
	}
	return "", model.Errorf(model.Invalid, "unknown or invalid runtime name: %s", asked)
}

// find returns the runtime that a container asks for. If that does not work here, it returns the node's and the
// reason: inspect shows "runc" for every container that names none, and tools create others from that. It returns nil
// and the reason if no runtime works.
func (r *runtimes) find(ctx context.Context, asked string) (*ociRuntime, error) {
	usual, err := r.current(ctx)
	if err != nil {
		return nil, err
	}
	name, err := runtimeName(asked)
	if name == "" || name == usual.Name {
		return usual, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.other.isInstalled() || r.other.Name != name {
		choice := r.choice
		choice.Name, choice.ForeignContainerd = name, false
		r.other, err = r.choose(ctx, choice)
		if err != nil {
			return usual, model.Errorf(model.Precondition, "The container runs with %s: %s is not installed or does not work on this machine",
				usual.Name, name)
		}
	}
	return r.other, nil
}

// owner returns the runtime that keeps a container's state in a directory, or nil if that is not installed.
func (r *runtimes) owner(ctx context.Context, state string) *ociRuntime {
	name := ""
	for file, runtime := range map[string]string{"state.json": "runc", "status": "crun"} {
		if _, err := os.Stat(filepath.Join(state, file)); err == nil {
			name = runtime
		}
	}
	found, err := r.find(ctx, name)
	if err != nil {
		return nil
	}
	return found
}

// command returns the command line that runs the node's runtime. Without one, running it fails.
func (r *runtimes) command(ctx context.Context, args ...string) []string {
	if usual, err := r.current(ctx); err == nil {
		return usual.Command(args...)
	}
	return append([]string{cmp.Or(r.choice.Name, "crun")}, args...)
}
