package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// frozenDir, in the state directory, has an empty file for each container that Freeze has paused.
const frozenDir = "frozen"

// watchdog thaws cgroups after $1 seconds, and when its input ends, which it does with the daemon. The other arguments are
// pairs of a file and its value.
const watchdog = `thaw() { shift; while [ $# -gt 0 ]; do echo "$2" >"$1"; shift 2; done; }
timeout "$1" cat || { thaw "$@"; cat; }; thaw "$@"`

const (
	// maxExecStarts is the size of record.execStarts.
	maxExecStarts = 1 << 30
	// thawTimeout is how long an exec waits for a container that Freeze has paused, and Freeze for execs to start.
	thawTimeout = standby.MaxPause + time.Second
)

var _ runtime.Freezer = (*Engine)(nil)

// freezer returns the file that freezes a running container, with its values. The file is "" if there is none.
func (e *Engine) freezer(id string) (file, frozen, thawed string) {
	running := e.Running()
	i := slices.IndexFunc(running, func(c runtime.RunningContainer) bool { return c.ID == id })
	if i < 0 {
		return "", "", ""
	}
	for _, kind := range [][3]string{{"freezer.state", "FROZEN", "THAWED"}, {"cgroup.freeze", "1", "0"}} {
		for _, dir := range process.CgroupDirs(running[i].Cgroup) {
			if _, err := os.Stat(filepath.Join(dir, kind[0])); err == nil {
				return filepath.Join(dir, kind[0]), kind[1], kind[2]
			}
		}
	}
	return "", "", ""
}

// Freeze implements runtime.Freezer.
func (e *Engine) Freeze(ctx context.Context, ids []string, limit time.Duration) (since time.Time, thaw func() error, _ error) {
	ids = e.withDebugContainers(ids)
	var blocked []*record
	unblock := func() {
		for _, c := range blocked {
			c.execStarts.Release(maxExecStarts)
		}
	}
	waiting, cancel := context.WithTimeout(ctx, thawTimeout)
	defer cancel()
	for _, id := range ids {
		c, err := e.find(id)
		if err == nil {
			err = c.execStarts.Acquire(waiting, maxExecStarts)
		}
		if err != nil {
			unblock()
			return since, nil, fmt.Errorf("pause container %.12s: %w", id, err)
		}
		blocked = append(blocked, c)
		c.freezes.Add(1)
	}
	since = time.Now()
	resume, err := e.freeze(ctx, ids, limit)
	if err != nil {
		unblock()
		return since, nil, err
	}
	return since, sync.OnceValue(func() error {
		defer unblock()
		return resume()
	}), nil
}

// KeepThawed implements execs.Container.
func (t execTarget) KeepThawed(ctx context.Context) (release func()) {
	ctx, cancel := context.WithTimeout(ctx, thawTimeout)
	defer cancel()
	if t.c.execStarts.Acquire(ctx, 1) != nil { // the exec finds the container paused
		return func() {}
	}
	return sync.OnceFunc(func() { t.c.execStarts.Release(1) })
}

// freeze starts the watchdog, and pauses the containers.
func (e *Engine) freeze(ctx context.Context, ids []string, limit time.Duration) (thaw func() error, err error) {
	args := []string{"-c", watchdog, "skep-thaw", strconv.FormatFloat(limit.Seconds(), 'f', 3, 64)}
	for _, id := range ids {
		file, _, thawed := e.freezer(id)
		if file == "" {
			return nil, model.Errorf(model.Precondition, "container %.12s cannot be paused: it has ended, or the node has no freezer cgroup", id)
		}
		args = append(args, file, thawed)
	}
	cmd := exec.Command("/bin/sh", args...) //nolint:noctx // it must outlive the daemon
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	if err == nil {
		err = errors.Join(os.MkdirAll(e.stateDir(frozenDir), 0o700), cmd.Start())
	}
	if err != nil {
		return nil, fmt.Errorf("start the process that resumes paused containers: %w", err)
	}
	thaw = func() error {
		var errs []error
		for _, id := range ids {
			wasPaused, err := e.thaw(context.WithoutCancel(ctx), id)
			if err == nil && !wasPaused {
				err = fmt.Errorf("container %.12s did not stay paused", id)
			}
			errs = append(errs, err)
		}
		_, _ = input.Close(), cmd.Wait() // it fails for a container that has ended
		return errors.Join(errs...)
	}
	for _, id := range ids {
		marked := os.WriteFile(filepath.Join(e.stateDir(frozenDir), id), nil, 0o600)
		// A canceled call could still freeze the container, after its thaw.
		if err := errors.Join(marked, e.Pause(context.WithoutCancel(ctx), id)); err != nil {
			return nil, errors.Join(err, thaw())
		}
	}
	return thaw, nil
}

// thaw resumes a container that Freeze has paused. wasPaused is false if that has ended or resumed since.
func (e *Engine) thaw(ctx context.Context, id string) (wasPaused bool, _ error) {
	err := e.Unpause(ctx, id)
	wasPaused = err == nil || model.KindOf(err) != model.Conflict && model.KindOf(err) != model.NotFound
	if err != nil && wasPaused {
		// The watchdog has thawed its cgroup, and runc resumes only what is frozen.
		if file, frozen, thawed := e.freezer(id); os.WriteFile(file, []byte(frozen), 0) == nil {
			err = errors.Join(e.Unpause(ctx, id), os.WriteFile(file, []byte(thawed), 0))
		}
		if err != nil {
			return true, err
		}
	}
	return wasPaused, os.RemoveAll(filepath.Join(e.stateDir(frozenDir), id))
}

// thawAll resumes the containers that an earlier daemon has paused with Freeze.
func (e *Engine) thawAll(ctx context.Context) {
	files, _ := os.ReadDir(e.stateDir(frozenDir)) // it is missing on most nodes
	for _, f := range files {
		if _, err := e.thaw(ctx, f.Name()); err != nil {
			e.log.Error("container still paused after an interrupted copy", slog.String("container_id", f.Name()), slog.Any("error", err))
		}
	}
}
