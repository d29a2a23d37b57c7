package containerd

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/api/services/tasks/v1"
	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/execs"
)

// ExecCreate implements runtime.Streams.
func (e *Engine) ExecCreate(ctx context.Context, ref string, req *container.ExecCreateRequest) (string, error) {
	c, err := e.find(ref)
	if err != nil {
		return "", err
	}
	return e.execs.Create(ctx, execTarget{e, c}, req)
}

// ExecStart implements runtime.Streams.
func (e *Engine) ExecStart(ctx context.Context, execID string, stdio runtime.Stdio) error {
	return e.execs.Start(e.ns(ctx), execID, stdio)
}

// ExecInspect implements runtime.Streams.
func (e *Engine) ExecInspect(_ context.Context, execID string) (*container.ExecInspectResponse, error) {
	return e.execs.Inspect(execID)
}

// ExecResize implements runtime.ExecController.
func (e *Engine) ExecResize(ctx context.Context, execID string, width, height uint32) error {
	return e.execs.Resize(e.ns(ctx), execID, width, height)
}

// ExecKill implements runtime.ExecController.
func (e *Engine) ExecKill(ctx context.Context, execID string) error {
	return e.execs.Kill(e.ns(ctx), execID)
}

// Resize implements runtime.Streams.
func (e *Engine) Resize(ctx context.Context, ref string, width, height uint32) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	if !isRunning(e.view(c)) {
		return model.Errorf(model.Conflict, "container %s is not running", c.id)
	}
	_, err = e.client.TaskService().ResizePty(e.ns(ctx), &tasks.ResizePtyRequest{ContainerID: c.id, Width: width, Height: height})
	if err != nil && !isRunning(e.view(c)) {
		return model.Errorf(model.Conflict, "container %s is not running", c.id)
	}
	if err != nil {
		return fmt.Errorf("resize container: %w", errgrpc.ToNative(err))
	}
	return nil
}

// execTarget implements execs.Container.
type execTarget struct {
	e *Engine
	c *record
}

func (t execTarget) ID() string { return t.c.id }

func (t execTarget) Status() container.ContainerState { return t.e.view(t.c).Status }

func (t execTarget) Emit(action events.Action, attributes ...string) {
	t.e.emit(t.c, action, attributes...)
}

func (t execTarget) Prepare(ctx context.Context, req *container.ExecCreateRequest) (execs.Launch, error) {
	e, s := t.e, t.e.view(t.c)
	rootfs, err := e.rootMounts(e.life, t.c)
	if err != nil {
		return execs.Launch{}, err
	}
	spec, err := e.execSpec(req, rootfs, &s)
	if err != nil {
		return execs.Launch{}, err
	}
	task, err := t.task(ctx, s.Pid)
	if err != nil {
		return execs.Launch{}, err
	}
	return execs.Launch{Task: task, Service: e.client.TaskService(), Spec: spec, OOMScore: s.Host.OomScoreAdj, UserNS: s.UserNS}, nil
}

// task returns containerd's handle of the run whose main process is pid. Loading it takes two calls, so it is kept for
// the next exec or health check.
func (t execTarget) task(ctx context.Context, pid int) (ctd.Task, error) {
	t.e.mu.Lock()
	task := t.c.execTask
	t.e.mu.Unlock()
	if task != nil && int(task.Pid()) == pid {
		return task, nil
	}
	loaded, err := t.e.client.LoadContainer(ctx, t.c.id)
	if err != nil {
		return nil, fmt.Errorf("find container of exec: %w", err)
	}
	task, err = loaded.Task(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("find task of exec: %w", err)
	}
	t.e.mu.Lock()
	t.c.execTask = task
	t.e.mu.Unlock()
	return task, nil
}
