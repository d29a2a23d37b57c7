package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// listTimeout is the timeout for listing containerd's tasks.
const listTimeout = 30 * time.Second

// reconcile makes records and containerd agree: once when the daemon starts (first), and whenever
// containerd has been away. With first, it has changed nothing if it returns an error.
func (e *Engine) reconcile(ctx context.Context, first bool) error {
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	list, err := e.client.TaskService().List(listing, &tasks.ListTasksRequest{})
	if err != nil {
		return fmt.Errorf("list tasks: %w", errgrpc.ToNative(err))
	}
	have := map[string]*tasktypes.Process{}
	for _, t := range list.Tasks {
		have[t.ID] = t
	}
	var retain []string
	for _, c := range e.all() {
		if e.reconcileOne(ctx, c, have[c.id], first) {
			retain = append(retain, c.id)
		}
	}
	if !first {
		return nil
	}
	err = errors.Join(e.images.DropLeases(ctx), e.images.RepairNames(ctx))
	if e.cfg.Network != nil {
		err = errors.Join(err, e.cfg.Network.Retain(ctx, retain))
	}
	if err := errors.Join(err, e.Sweep(ctx)); err != nil && ctx.Err() == nil {
		e.log.LogAttrs(ctx, slog.LevelWarn, "not all leftovers of the previous daemon were removed", slog.Any("error", err))
	}
	return nil
}

// reconcileOne compares one container with its task. It reports whether the container runs.
func (e *Engine) reconcileOne(ctx context.Context, c *record, t *tasktypes.Process, first bool) bool {
	if !first { // a transition in progress handles the container itself
		if !c.tryAcquire() {
			return true
		}
		defer c.release()
	}
	s := e.view(c)
	if first && s.Beside != "" { // its client was connected to the previous daemon
		e.found = append(e.found, func(context.Context) { e.removeLater(c) })
	}
	if !first && isRunning(s) && !alive(t) { // it may have been started since the list was made
		var err error
		t, err = e.task(ctx, c.id)
		if err != nil {
			return true // not known now
		}
	}
	switch {
	case !isRunning(s) && first && alive(t):
		// The previous daemon died before it recorded the start. The start was never reported, so undo it.
		if err := e.deleteTask(ctx, c.id); err != nil {
			e.log.LogAttrs(ctx, slog.LevelError, "leftover task was not deleted", slog.String("container_id", c.id), slog.Any("error", err))
		}
		return false
	case !isRunning(s):
		if first {
			e.resume(c, s)
		}
		return false
	case alive(t):
		if first {
			e.adopt(ctx, c, s.Group, int(t.Pid))
		}
		return true
	}
	x, ok := e.lostExit(s, t)
	if !ok && !first {
		return true // its exit event is on the way
	}
	if first {
		e.groups.adopt(s.Group)
		e.found = append(e.found, func(ctx context.Context) {
			if c.acquire(ctx) == nil {
				e.finishOrLog(ctx, c, x)
				c.release()
				e.restart(ctx, c) // if a restart is now pending
			}
		})
		return false
	}
	e.finishOrLog(ctx, c, x)
	return false
}

func (e *Engine) finishOrLog(ctx context.Context, c *record, x shim.Exit) {
	if err := e.finishRun(ctx, c, x); err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "container exit was not recorded", slog.String("container_id", c.id), slog.Any("error", err))
	}
}

// task asks containerd for a container's task, nil if it has none.
func (e *Engine) task(ctx context.Context, id string) (*tasktypes.Process, error) {
	resp, err := e.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
	if ignoreNotFound(err) != nil {
		return nil, fmt.Errorf("find task: %w", errgrpc.ToNative(err))
	}
	return resp.GetProcess(), nil
}

// alive reports whether a task has a process.
func alive(t *tasktypes.Process) bool { return t != nil && t.Status != tasktypes.Status_STOPPED }

// lostExit determines how a container exited when its exit event was missed. If that is unknown, the exit code is
// 255, as in Docker. It returns false if the task still exists but has no exit status yet.
func (e *Engine) lostExit(s saved, t *tasktypes.Process) (shim.Exit, bool) {
	if t != nil && t.ExitedAt.IsValid() && t.ExitedAt.AsTime().Unix() > 0 {
		return shim.Exit{PID: s.Pid, Code: t.ExitStatus, At: t.ExitedAt.AsTime()}, true
	}
	// Every start removes the file. A shim may still write the one of an earlier run, so it names the process.
	if x, err := shim.ReadExit(e.exitPath(s.ID)); err == nil && (x.PID == 0 || x.PID == s.Pid) {
		x.PID = s.Pid
		if s.BootID != e.bootID && x.Code == 0 { // it may have obeyed the SIGTERM of a shutdown without a daemon
			e.markShutDown(s.ID)
		}
		return x, true
	}
	if t == nil {
		e.markLost(s.ID)
	}
	return shim.Exit{PID: s.Pid, Code: 255, At: time.Now()}, t == nil
}

// adopt takes a running container over from a former process.
func (e *Engine) adopt(ctx context.Context, c *record, group string, pid int) {
	e.groups.adopt(group)
	age := time.Duration(0)
	if p, err := process.Find(pid); err == nil {
		age = p.Age()
	}
	e.mu.Lock()
	c.Pid, c.began, c.retry = pid, time.Now().Add(-age), restarts()
	close(c.ready)
	c.adopted = true // Unseal may run meanwhile: the later one rejoins
	s := c.saved
	e.mu.Unlock()
	if !s.locked {
		e.rejoin(ctx, c, s)
	}
}

// rejoin finds the network of a running container again and watches its health.
func (e *Engine) rejoin(ctx context.Context, c *record, s saved) {
	if s.HasNet && e.cfg.Network != nil {
		if err := e.adoptNetwork(ctx, c, &s); err != nil {
			e.log.LogAttrs(ctx, slog.LevelError, "network of running container was not restored", slog.String("container_id", c.id),
				slog.Any("error", err))
		}
	}
	e.forward(c)
	e.watchHealth(c)
}

// adoptNetwork attaches a running container again, which returns the addresses that it has.
func (e *Engine) adoptNetwork(ctx context.Context, c *record, s *saved) error {
	req, err := s.network().SandboxRequest(e.networkDefaults())
	if err != nil {
		return err
	}
	if len(req.Ports) > 0 && len(s.Sandbox.Ports) > 0 { // those that were ephemeral keep their number
		req.Ports = s.Sandbox.Ports
	}
	sandbox, err := e.cfg.Network.Attach(ctx, req)
	if err != nil {
		return err
	}
	e.mu.Lock()
	c.Sandbox = sandbox
	e.mu.Unlock()
	return nil
}

// resume handles a stopped container at daemon startup. It starts a container with a pending restart or with the
// "always" policy, even if a user had stopped it. It removes a --rm container that has exited or never started.
func (e *Engine) resume(c *record, s saved) {
	e.forward(c) // its last output may not have been sent
	ended := s.Status == container.StateExited || s.Status == container.StateRestarting
	switch {
	case ended && (wantsRestart(s) || s.Host.RestartPolicy.IsAlways()):
		e.mu.Lock()
		c.Status = container.StateRestarting
		e.mu.Unlock()
		e.found = append(e.found, func(ctx context.Context) { e.restart(ctx, c) })
	case (ended || s.Status == container.StateCreated) && s.Host.AutoRemove:
		e.removeLater(c)
	case ended: // its policy has changed, or it has had its last try
		e.mu.Lock()
		c.Status = container.StateExited
		e.mu.Unlock()
	}
}
