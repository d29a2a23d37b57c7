package containerd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// Stop implements runtime.Containers.
func (e *Engine) Stop(ctx context.Context, ref, signal string, timeout *time.Duration) (err error) {
	begin := time.Now()
	defer e.answer("stop", begin, &err)
	ctx = e.ns(ctx)
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	s := e.view(c)
	if !isRunning(s) && s.Status != container.StateRestarting {
		return runtime.ErrNotModified
	}
	if signal == "" {
		signal = s.Config.StopSignal
	}
	if signal == "" {
		signal = "SIGTERM"
	}
	sig, err := docker.ParseSignal(signal)
	if err != nil {
		return err
	}
	grace := model.DefaultStopGrace
	if t := s.Config.StopTimeout; t != nil {
		grace = time.Duration(*t) * time.Second
	}
	if timeout != nil {
		grace = *timeout
	}
	exited, err := e.keepStopped(ctx, c)
	if exited == nil {
		return err
	}
	if err := e.signal(ctx, c, sig); err != nil && !gone(err) {
		return err
	}
	if s.Status == container.StatePaused { // it cannot act on the signal otherwise
		if err := e.Unpause(ctx, c.id); err != nil && !gone(err) {
			return err
		}
	}
	if err := e.awaitExit(ctx, c, exited, grace); err != nil {
		return err
	}
	e.emit(c, events.ActionStop)
	return nil
}

// Restart implements runtime.Restarter.
func (e *Engine) Restart(ctx context.Context, ref, signal string, timeout *time.Duration) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	e.hold(c, 1)
	defer e.hold(c, -1)
	if err := e.Stop(ctx, c.id, signal, timeout); err != nil && !errors.Is(err, runtime.ErrNotModified) {
		return err
	}
	if err := e.Start(ctx, c.id); err != nil && !errors.Is(err, runtime.ErrNotModified) {
		return err
	}
	e.emit(c, events.ActionRestart)
	return nil
}

func (e *Engine) hold(c *record, more int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c.held += more
}

var errNoRestart = errors.New("no restart is pending")

// cancelRestart stops a container that waits for its restart.
func (e *Engine) cancelRestart(ctx context.Context, c *record) error {
	if e.view(c).Status != container.StateRestarting {
		return errNoRestart
	}
	if err := c.acquire(ctx); err != nil {
		return err
	}
	defer c.release()
	if e.view(c).Status != container.StateRestarting {
		return errNoRestart
	}
	e.mu.Lock()
	if c.timer != nil {
		c.timer.Stop()
	}
	e.mu.Unlock()
	return e.change(c, func(s *saved) { s.Status, s.ManualStop = container.StateExited, true })
}

// keepStopped keeps a container from being started again, also one that ends or restarts at this moment. It returns the
// channel that closes at its exit, nil if it does not run.
func (e *Engine) keepStopped(ctx context.Context, c *record) (<-chan struct{}, error) {
	for {
		if exited := e.markStopped(c); exited != nil {
			return exited, nil
		}
		if err := e.cancelRestart(ctx, c); !errors.Is(err, errNoRestart) {
			return nil, err
		}
		if s := e.view(c); !isRunning(s) && s.Status != container.StateRestarting {
			return nil, runtime.ErrNotModified
		}
	}
}

// markStopped records a manual stop, unless the engine is halting, and returns the
// channel that closes at its exit, nil if it does not run.
func (e *Engine) markStopped(c *record) <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !c.running() || c.exited == nil {
		return nil
	}
	c.ManualStop = c.ManualStop || !e.halting
	return c.exited
}

// awaitExit waits for an exit for grace (for ever if negative), then kills.
func (e *Engine) awaitExit(ctx context.Context, c *record, exited <-chan struct{}, grace time.Duration) error {
	var expired <-chan time.Time
	if grace >= 0 {
		t := time.NewTimer(grace)
		defer t.Stop()
		expired = t.C
	}
	select {
	case <-exited:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-expired:
	}
	// The process may have missed the stop signal, if it had not set its handler. It cannot miss SIGKILL.
	if err := e.signal(ctx, c, unix.SIGKILL); err != nil && !gone(err) {
		return err
	}
	return e.awaitDeath(ctx, exited)
}

// awaitDeath waits for the exit of a container that was killed.
func (e *Engine) awaitDeath(ctx context.Context, exited <-chan struct{}) error {
	for {
		t := time.NewTimer(10 * time.Second)
		select {
		case <-exited:
			t.Stop()
			return nil
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		case <-t.C:
			if err := e.reconcile(ctx, false); err != nil { // an event may have been lost
				return err
			}
		}
	}
}

// gone reports whether an error says that the process has ended already.
func gone(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsFailedPrecondition(err) || model.KindOf(err) == model.Conflict
}

// signal sends sig to a container's main process.
func (e *Engine) signal(ctx context.Context, c *record, sig unix.Signal) error {
	if err := e.boot.await(ctx); err != nil {
		return err
	}
	e.emit(c, events.ActionKill, "signal", strconv.Itoa(int(sig)))
	_, err := e.client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: c.id, Signal: uint32(sig)})
	if err == nil {
		return nil
	}
	err = errgrpc.ToNative(err)
	if gone(err) || strings.Contains(err.Error(), "ttrpc: closed") {
		return model.Wrap(model.Conflict, err, fmt.Sprintf("container %s is not running", c.id))
	}
	return fmt.Errorf("signal container: %w", err)
}

// Kill implements runtime.Containers. As with Docker, the container has ended when SIGKILL returns.
func (e *Engine) Kill(ctx context.Context, ref, signal string) error {
	ctx = e.ns(ctx)
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	sig, err := docker.ParseSignal(signal)
	if err != nil {
		return err
	}
	s := e.view(c)
	var exited <-chan struct{}
	if docker.Stops(sig, s.Config.StopSignal) {
		exited, err = e.keepStopped(ctx, c)
		if exited == nil && !errors.Is(err, runtime.ErrNotModified) {
			return err // it was waiting for its restart
		}
	}
	if exited == nil && !isRunning(e.view(c)) {
		return model.Errorf(model.Conflict, "cannot kill container: %s: container %s is not running", ref, c.id)
	}
	if err := e.signal(ctx, c, sig); err != nil && (exited == nil || !gone(err)) {
		return err
	}
	if sig != unix.SIGKILL || exited == nil {
		return nil
	}
	if s.Status == container.StatePaused {
		if err := e.Unpause(ctx, c.id); err != nil && !gone(err) {
			return err
		}
	}
	return e.awaitDeath(ctx, exited)
}

// Remove implements runtime.Containers.
func (e *Engine) Remove(ctx context.Context, ref string, force, volumes bool) (err error) {
	begin := time.Now()
	defer e.answer("remove", begin, &err)
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	for {
		if err := e.cancelRestartIf(ctx, c, force); err != nil {
			return err
		}
		s := e.view(c)
		if isRunning(s) && !force {
			return model.Errorf(model.Conflict,
				"cannot remove container %q: container is %s: stop the container before removing or force remove", "/"+s.Name, s.Status)
		}
		if isRunning(s) {
			if err := e.Kill(ctx, c.id, "KILL"); err != nil && !gone(err) && model.KindOf(err) != model.NotFound {
				return err
			}
		}
		if _, err := e.acquire(ctx, c.id); err != nil {
			if model.KindOf(err) == model.NotFound { // it removed itself
				return nil
			}
			return err
		}
		if isRunning(e.view(c)) { // it was being started, or started meanwhile
			c.release()
			continue
		}
		defer c.release()
		return e.remove(ctx, c, volumes)
	}
}

func (e *Engine) cancelRestartIf(ctx context.Context, c *record, force bool) error {
	s := e.view(c)
	if s.Status != container.StateRestarting {
		return nil
	}
	if !force {
		return model.Errorf(model.Conflict,
			"cannot remove container %q: container is restarting: stop the container before removing or force remove", "/"+s.Name)
	}
	if err := e.cancelRestart(ctx, c); err != nil && !errors.Is(err, errNoRestart) {
		return err
	}
	return nil
}

// remove deletes a container that does not run; the caller has acquired it.
func (e *Engine) remove(ctx context.Context, c *record, volumes bool) error {
	e.mu.Lock()
	c.removing = true
	c.Status = container.StateRemoving
	anon := c.Anon
	e.mu.Unlock()
	// A removal that has begun is finished, also if the caller gives up.
	ctx = context.WithoutCancel(ctx)
	e.forwarder.Remove(ctx, c.id)
	if err := e.removeFiles(ctx, c); err != nil {
		e.mu.Lock()
		c.Status = container.StateDead
		e.mu.Unlock()
		return err
	}
	e.emit(c, events.ActionDestroy)
	e.mu.Lock()
	delete(e.containers, c.id)
	e.index.Remove(c.id)
	waiting := c.waiters.Removed()
	code := c.ExitCode
	e.mu.Unlock()
	e.execs.ContainerRemoved(c.id)
	waiting.Notify(runtime.WaitResult{ExitCode: code})
	if !volumes {
		return nil
	}
	for _, v := range anon {
		if err := e.RemoveVolume(ctx, v, true); err != nil && model.KindOf(err) != model.Conflict {
			return err
		}
	}
	return nil
}

// Wait implements runtime.Containers.
func (e *Engine) Wait(ctx context.Context, ref string, condition container.WaitCondition) (<-chan runtime.WaitResult, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.findLocked(ref)
	if err != nil {
		return nil, err
	}
	var ended *runtime.WaitResult
	if !c.running() && !c.starting {
		ended = &runtime.WaitResult{ExitCode: c.ExitCode}
	}
	return c.waiters.Add(ctx, &e.mu, condition, ended)
}
