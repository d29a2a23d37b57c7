package containerd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	eventtypes "github.com/containerd/containerd/api/events"
	"github.com/containerd/containerd/api/services/tasks/v1"
	ctdevents "github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// watch follows containerd's events until ctx ends. After every gap it compares what
// containerd has with the records.
func (e *Engine) watch(ctx context.Context) error {
	for ctx.Err() == nil {
		sub, cancel := context.WithCancel(ctx)
		messages, errs := e.client.EventService().Subscribe(sub,
			`topic=="/tasks/exit",namespace==`+e.cfg.Namespace, `topic=="/tasks/oom",namespace==`+e.cfg.Namespace)
		err := e.reconcile(ctx, false)
		if err == nil {
			err = e.follow(ctx, messages, errs)
		}
		cancel()
		if err != nil && ctx.Err() == nil {
			level := slog.LevelWarn
			if e.own != nil && e.own.Ending() {
				level = slog.LevelDebug
			}
			e.log.LogAttrs(ctx, level, "containerd does not answer", slog.Any("error", err))
			select {
			case <-time.After(200 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}
	return nil
}

func (e *Engine) follow(ctx context.Context, messages <-chan *ctdevents.Envelope, errs <-chan error) error {
	for {
		select {
		case m := <-messages:
			v, err := typeurl.UnmarshalAny(m.Event)
			if err != nil {
				e.log.LogAttrs(ctx, slog.LevelWarn, "unreadable containerd event", slog.Any("error", err))
				continue
			}
			e.handle(ctx, v)
		case err := <-errs:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (e *Engine) handle(ctx context.Context, event any) {
	switch v := event.(type) {
	case *eventtypes.TaskExit:
		if e.groups.condemn(v.ContainerID) { // this is how containerd reports the death of a shim
			e.shimDied(ctx, v.ContainerID)
		} else if v.ContainerID == v.ID {
			e.exitLater(v.ContainerID, shim.Exit{PID: int(v.Pid), Code: v.ExitStatus, At: v.ExitedAt.AsTime()})
		}
	case *eventtypes.TaskOOM:
		if c, err := e.find(v.ContainerID); err == nil {
			e.handleOOM(ctx, c)
		}
	}
}

// exitLater finishes the run of a container's main process in the background.
func (e *Engine) exitLater(id string, x shim.Exit) {
	c, err := e.find(id)
	if err != nil {
		return // being removed, or not ours
	}
	e.background(func(ctx context.Context) {
		e.awaitDelivery(ctx, c, x)
		select {
		case e.exits <- struct{}{}:
		case <-ctx.Done():
			return
		}
		defer func() { <-e.exits }()
		if err := c.acquire(ctx); err != nil {
			return
		}
		defer c.release()
		if err := e.finishRun(ctx, c, x); err != nil {
			e.log.LogAttrs(ctx, slog.LevelError, "container exit was not recorded", slog.String("container_id", id), slog.Any("error", err))
		}
	})
}

// How long a container keeps its network after its exit, for data that its peers have not accepted yet. The exit is
// reported only then, so this also delays its replacement.
const (
	deliveryAfterSuccess = time.Minute
	deliveryAfterStop    = model.DefaultStopGrace
	deliveryAfterFailure = time.Second
)

// awaitDelivery waits for the peers of a container that has just exited.
func (e *Engine) awaitDelivery(ctx context.Context, c *record, x shim.Exit) {
	s := e.view(c)
	if !s.HasNet || !isRunning(s) || x.PID != s.Pid {
		return
	}
	limit := deliveryAfterFailure
	switch killed := x.Code == 128+uint32(unix.SIGKILL); {
	case s.ManualStop && !killed:
		limit = deliveryAfterStop
	case x.Code == 0:
		limit = deliveryAfterSuccess
	}
	e.stopHealth(c)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	e.cfg.Network.AwaitDelivery(ctx, c.id)
}

// finishRun cleans up after a container whose main process is gone. Its output is complete and its
// network released before the exit is reported. The caller has acquired the container.
func (e *Engine) finishRun(ctx context.Context, c *record, x shim.Exit) error {
	s := e.view(c)
	if !isRunning(s) || x.PID != 0 && x.PID != s.Pid {
		return nil // already finished, or an earlier run's event; timestamps are unreliable if the clock was set
	}
	if x.PID == 0 { // a dead shim may not have reported which process exited
		if t, err := e.task(ctx, c.id); err != nil || alive(t) {
			return err
		}
	}
	begin := time.Now()
	e.countOOMKills(ctx, c) // before its cgroup is removed
	var errs []error
	resp, err := e.client.TaskService().Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: c.id})
	switch err {
	case nil:
		if resp.ExitedAt.IsValid() && resp.ExitedAt.AsTime().Unix() > 0 {
			x = shim.Exit{Code: resp.ExitStatus, At: resp.ExitedAt.AsTime()}
		}
	default: // its shim is gone, or containerd has given it up
		e.purge(ctx, c.id)
		errs = append(errs, e.endRun(ctx, c.id)) // Sweep retries what fails
	}
	errs = append(errs, ignoreNotFound(e.client.ContainerService().Delete(ctx, c.id)))
	e.groups.leave(s.Group, false)
	err = errors.Join(append(errs, e.releaseRun(ctx, c, x))...)
	e.metrics.observe("exit", begin, err)
	return err
}

// releaseRun is the part of finishRun that needs no containerd.
func (e *Engine) releaseRun(ctx context.Context, c *record, x shim.Exit) error {
	s := e.view(c)
	errs := []error{e.dropShm(c.id)}
	if s.HasNet {
		errs = append(errs, e.detach(ctx, c.id))
	}
	e.volumes.Unmount(ctx, c.id, s.Mounts)
	if s.HasFiles && !wantsRestart(stateAfterExit(s, x)) { // secrets are there for as long as they are used
		errs = append(errs, e.secrets.Remove(c.id))
	}
	errs = append(errs, e.recordExit(c, x))
	e.networkEvents(&s, events.ActionDisconnect)
	return errors.Join(errs...)
}

var _ runtime.ExitDetector = (*Engine)(nil)

// Exited implements runtime.ExitDetector.
func (e *Engine) Exited(ctx context.Context, ref string) (bool, error) {
	c, err := e.find(ref)
	if err != nil {
		return false, err
	}
	s := e.view(c)
	switch {
	case !isRunning(s):
		return true, nil
	case s.BootID == e.bootID && s.Pid > 0 && unix.Kill(s.Pid, 0) == nil: // the usual case needs no call to containerd
		return false, nil
	}
	ctx, done, err := e.step(ctx)
	if err != nil {
		return false, err
	}
	defer done()
	t, err := e.task(ctx, c.id)
	return err == nil && !alive(t), err
}

// shimDied terminates the containers of a killed shim. Their output is no longer read, and their exit would never
// be reported.
func (e *Engine) shimDied(ctx context.Context, group string) {
	e.log.LogAttrs(ctx, slog.LevelError, "shim died and its containers with it", slog.String("group_id", group))
	for _, c := range e.all() {
		if s := e.view(c); s.Group == group && isRunning(s) {
			e.exitLater(c.id, shim.Exit{PID: s.Pid, Code: 128 + uint32(unix.SIGKILL), At: time.Now()})
		}
	}
}

// purge kills what is left of a container that containerd has lost.
func (e *Engine) purge(ctx context.Context, id string) {
	state := filepath.Join(e.runtimeState(), id)
	owner := e.runtimes.owner(ctx, state)
	if owner == nil { // endRun kills its processes
		if err := os.RemoveAll(state); err != nil {
			e.log.LogAttrs(ctx, slog.LevelWarn, "the state of an uninstalled OCI runtime was not removed", slog.Any("error", err))
		}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	argv := owner.Command("--root", e.runtimeState(), "delete", "--force", id)
	if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		e.log.LogAttrs(ctx, slog.LevelDebug, "OCI runtime has no state for a lost container",
			slog.String("container_id", id), slog.Any("error", err), slog.String("output", strings.TrimSpace(string(out))))
	}
}

// recordExit saves an exit in the container's record, emits the event and notifies waiters.
func (e *Engine) recordExit(c *record, x shim.Exit) error {
	e.stopHealth(c)
	code := int(x.Code)
	e.mu.Lock()
	c.Status, c.Pid, c.ExitCode, c.Finished = container.StateExited, 0, code, x.At.UTC()
	c.Group, c.HasNet = "", false
	if c.Health != nil {
		h := *c.Health
		h.Status = container.Unhealthy
		c.Health = &h
	}
	c.ready = make(chan struct{})
	waiting := c.waiters.Exited()
	exited := c.exited
	c.exited = nil
	s := c.saved
	held := c.held > 0
	if !held && wantsRestart(s) {
		e.restartLater(c) // before the exited state becomes visible
	}
	isRestarting := held || c.Status == container.StateRestarting
	e.mu.Unlock()
	err := e.save(s)
	e.execs.ContainerExited(c.id)
	if exited != nil {
		close(exited)
	}
	e.emit(c, events.ActionDie, docker.DieAttributes(code, s.Finished.Sub(s.Started), isRestarting)...)
	waiting.Notify(runtime.WaitResult{ExitCode: code})
	if !held && s.Host.AutoRemove {
		e.removeLater(c)
	}
	return err
}

// markLost records why a container's exit is unknown. The record is saved with the exit.
func (e *Engine) markLost(id string) {
	c, err := e.find(id)
	if err != nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	c.Error = lifecycle.ContainerLost
	if c.BootID != e.bootID {
		c.Error = lifecycle.NodeRestarted
	}
}

// stateAfterExit returns the record as it will be after an exit, in the fields that affect restarts.
func stateAfterExit(s saved, x shim.Exit) saved {
	s.ExitCode = int(x.Code)
	return s
}

// removeLater removes a container in the background.
func (e *Engine) removeLater(c *record) {
	e.background(func(ctx context.Context) {
		if err := e.Remove(ctx, c.id, true, true); err != nil {
			e.log.LogAttrs(ctx, slog.LevelError, "container was not removed", slog.String("container_id", c.id), slog.Any("error", err))
		}
	})
}
