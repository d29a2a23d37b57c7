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
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// frozenDir, in the state directory, has an empty file for each container that Freeze has paused.
const frozenDir = "frozen"

// watchdog thaws cgroups when its input ends, which it does with the daemon, or after $1 seconds. The other arguments are
// pairs of a file and its value.
const watchdog = `timeout "$1" cat; shift; while [ $# -gt 0 ]; do echo "$2" >"$1"; shift 2; done`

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
func (e *Engine) Freeze(ctx context.Context, ids []string, limit time.Duration) (thaw func() error, err error) {
	args := []string{"-c", watchdog, "skep-thaw", strconv.Itoa(int(limit.Seconds()))}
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
			errs = append(errs, e.thaw(context.WithoutCancel(ctx), id))
		}
		_, _ = input.Close(), cmd.Wait() // it fails for a container that has ended
		return errors.Join(errs...)
	}
	for _, id := range ids {
		if err := errors.Join(os.WriteFile(filepath.Join(e.stateDir(frozenDir), id), nil, 0o600), e.Pause(ctx, id)); err != nil {
			return nil, errors.Join(err, thaw())
		}
	}
	return thaw, nil
}

// thaw resumes a container that Freeze has paused, unless it has ended or resumed since.
func (e *Engine) thaw(ctx context.Context, id string) error {
	err := e.Unpause(ctx, id)
	if kind := model.KindOf(err); err != nil && kind != model.Conflict && kind != model.NotFound {
		// The watchdog has thawed its cgroup, and runc resumes only what is frozen.
		if file, frozen, thawed := e.freezer(id); os.WriteFile(file, []byte(frozen), 0) == nil {
			err = errors.Join(e.Unpause(ctx, id), os.WriteFile(file, []byte(thawed), 0))
		}
		if err != nil {
			return err
		}
	}
	return os.RemoveAll(filepath.Join(e.stateDir(frozenDir), id))
}

// thawAll resumes the containers that an earlier daemon has paused for a backup.
func (e *Engine) thawAll(ctx context.Context) {
	files, _ := os.ReadDir(e.stateDir(frozenDir)) // it is missing on most nodes
	for _, f := range files {
		if err := e.thaw(ctx, f.Name()); err != nil {
			e.log.Error("container still paused after an interrupted backup", slog.String("container_id", f.Name()), slog.Any("error", err))
		}
	}
}
