package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/typeurl/v2"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/oom"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// Start implements runtime.Containers.
func (e *Engine) Start(ctx context.Context, ref string) (err error) {
	begin := time.Now()
	defer e.answer("start", begin, &err)
	ctx, done, err := e.step(ctx)
	if err != nil {
		return err
	}
	defer done()
	c, err := e.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer c.release()
	s := e.view(c)
	switch s.Status {
	case container.StatePaused:
		return model.Errorf(model.Conflict, "cannot start a paused container, try unpause instead")
	case container.StateRunning:
		return runtime.ErrNotModified
	case container.StateRemoving, container.StateDead:
		return model.Errorf(model.Conflict, "container is marked for removal and cannot be started")
	case container.StateCreated, container.StateRestarting, container.StateExited:
	}
	e.mu.Lock()
	if c.timer != nil {
		c.timer.Stop()
	}
	c.retry = restarts()
	e.mu.Unlock()
	if err := e.start(ctx, c, false); err != nil {
		if s.Host.AutoRemove {
			e.removeLater(c)
		}
		return err
	}
	return nil
}

// start runs a container; the caller has acquired it. When it fails, the container shows why. It has exited
// then, unless the caller will try again.
func (e *Engine) start(ctx context.Context, c *record, again bool) error {
	if e.view(c).locked {
		return errLockedContainer(c.id)
	}
	if err := e.boot.failure(); err != nil {
		return err
	}
	e.mu.Lock()
	c.starting = true
	e.mu.Unlock()
	err := e.startMounted(ctx, c)
	mounting, isMountError := errors.AsType[*runtime.MountError](err)
	s := e.view(c)
	isRetried := isMountError && mounting.Slow && s.ofTask()
	e.mu.Lock()
	c.starting = false
	if err != nil && !isRetried { // release clients that attached before the start, as Docker does
		c.Group = ""
		select {
		case <-c.ready:
		default:
			close(c.ready)
		}
		c.ready = make(chan struct{})
	}
	e.mu.Unlock()
	if err == nil {
		return nil
	}
	code := docker.StartExitCode(err)
	cerr := e.change(c, func(s *saved) {
		s.ExitCode, s.Error, s.Finished = code, err.Error(), time.Now().UTC()
		if s.Status != container.StateCreated && !again {
			s.Status = container.StateExited
		}
	})
	e.mu.Lock()
	waiting := c.waiters.Exited()
	e.mu.Unlock()
	waiting.Notify(runtime.WaitResult{ExitCode: code, Err: err})
	return errors.Join(err, cerr)
}

// mountTimeoutFor returns the timeout for mounting volumes with options. It is short for tasks, which are retried
// and must not block others in the meantime.
func mountTimeoutFor(s *saved) time.Duration {
	if s.ofTask() {
		return 2 * time.Second
	}
	return 2 * time.Minute
}

// startMounted mounts a container's volumes and starts it. An unresponsive volume server blocks only this
// container, because mounting does not hold a start slot.
func (e *Engine) startMounted(ctx context.Context, c *record) error {
	s := e.view(c)
	defer e.volumes.Release(context.WithoutCancel(ctx), c.id)
	mountCtx, cancel := context.WithTimeout(ctx, mountTimeoutFor(&s))
	defer cancel()
	if err := e.volumes.Mount(mountCtx, c.id, s.Mounts, s.Host.Mounts); err != nil {
		return err
	}
	select {
	case e.starts <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-e.starts }()
	return e.startTask(ctx, c)
}

// startTask does the work of a start and undoes it if it fails.
func (e *Engine) startTask(ctx context.Context, c *record) (err error) {
	s := e.view(c)
	oci, err := e.runtimes.find(ctx, s.Host.Runtime)
	if oci == nil { // otherwise Create has warned of a substitute
		return err
	}
	if err := errors.Join(e.volumes.CheckMounts(s.Mounts), s.network().CheckLinks(e.linkTargets(&s)),
		forwarder.CheckRequiredServer(ctx, s.Host.LogConfig.Type, s.Host.LogConfig.Config)); err != nil {
		return err
	}
	rootfs, err := e.rootMounts(ctx, c)
	if err != nil {
		return err
	}
	mounts, unpin, err := e.volumes.Pin(e.stateDir(mountDir), s.Mounts)
	if err != nil {
		return err
	}
	defer e.logUnpin(ctx, unpin)
	s.Mounts = mounts
	undo := &undoList{ctx: context.WithoutCancel(ctx)}
	defer func() {
		if err != nil {
			err = errors.Join(err, undo.run())
		}
	}()
	if err := e.connect(ctx, &s, undo); err != nil {
		return err
	}
	if err := e.writeNetFiles(&s); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(e.runtimeState(), c.id)); err == nil { // left by a run whose cleanup failed
		if err := e.endRun(ctx, c.id); err != nil {
			return err
		}
	}
	if err := os.Remove(e.exitPath(c.id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove old exit status: %w", err)
	}
	if err := e.shareMemory(&s, undo); err != nil {
		return err
	}
	spec, err := e.spec(ctx, oci, rootfs, &s)
	if err != nil {
		return err
	}
	if err := e.relabel(&s); err != nil {
		return err
	}
	rootfs = slices.Clone(rootfs)
	rootfs[0].Options = withContext(rootfs[0].Options, s.MountLabel)
	rootfs, unstage, err := e.enterUserNS(&s, spec, rootfs)
	if err != nil {
		return err
	}
	pid, group, err := e.newTask(ctx, c, oci.Path, rootfs, &s, spec, undo)
	if err := errors.Join(err, unstage()); err != nil {
		return err
	}
	// Clients that attached before the start are connected now, before there is output to miss.
	e.mu.Lock()
	c.Group = group
	close(c.ready)
	wanted := c.attaches
	e.mu.Unlock()
	if wanted > 0 {
		e.awaitAttached(ctx, c)
	}
	exited := make(chan struct{})
	e.mu.Lock()
	c.exited, c.began = exited, time.Now()
	e.mu.Unlock()
	if _, err := e.client.TaskService().Start(ctx, &tasks.StartRequest{ContainerID: c.id}); err != nil {
		return docker.StartError(errgrpc.ToNative(err))
	}
	now := time.Now().UTC()
	err = e.change(c, func(to *saved) {
		to.Status, to.Pid, to.ExitCode, to.Error, to.OOMKilled = container.StateRunning, int(pid), 0, "", false
		to.Started, to.Group, to.BootID, to.Sandbox, to.HasNet, to.ManualStop = now, group, e.bootID, s.Sandbox, s.HasNet, false
		to.Shm, to.LastOOMKill, to.OOMCounts = s.Shm, runtime.OOMKill{}, oom.Counts{}
		to.Health = initialHealth(s.Config)
	})
	if err != nil {
		e.log.LogAttrs(ctx, slog.LevelError, "container runs but its record was not saved", slog.String("container_id", c.id),
			slog.Any("error", err))
	}
	e.refreshLinkHosts(c.id)
	e.networkEvents(&s, events.ActionConnect)
	e.emit(c, events.ActionStart)
	e.forward(c)
	e.watchHealth(c)
	return nil
}

// logUnpin calls unpin. A failure harms no container, and the next start of the daemon cleans up.
func (e *Engine) logUnpin(ctx context.Context, unpin func() error) {
	if err := unpin(); err != nil {
		e.log.LogAttrs(ctx, slog.LevelWarn, "temporary mount was not removed", slog.Any("error", err))
	}
}

// rootMounts returns how to mount a container's root file system. It never changes.
func (e *Engine) rootMounts(ctx context.Context, c *record) ([]rootMount, error) {
	e.mu.Lock()
	m := c.rootfs
	e.mu.Unlock()
	if m != nil {
		return m, nil
	}
	m, err := e.client.SnapshotService(snapshotter).Mounts(ctx, c.id)
	if errdefs.IsNotFound(err) {
		return nil, model.Errorf(model.Precondition, "the file system of container %s is gone: %w", c.id, runtime.ErrRecreate)
	}
	if err != nil {
		return nil, fmt.Errorf("find root file system: %w", err)
	}
	e.mu.Lock()
	c.rootfs = m
	e.mu.Unlock()
	return m, nil
}

// undoList holds the rollback actions of a start, in the order of the steps that they undo.
type undoList struct {
	ctx   context.Context //nolint:containedctx // lives for one start
	steps []func(context.Context) error
}

func (u *undoList) add(f func(context.Context) error) { u.steps = append(u.steps, f) }

func (u *undoList) run() error {
	ctx, cancel := context.WithTimeout(u.ctx, 30*time.Second)
	defer cancel()
	var errs []error
	for _, v := range slices.Backward(u.steps) {
		errs = append(errs, v(ctx))
	}
	return errors.Join(errs...)
}

// connect gives the container its network.
func (e *Engine) connect(ctx context.Context, s *saved, undo *undoList) error {
	s.Sandbox = runtime.Sandbox{}
	s.HasNet = e.cfg.Network != nil && !s.Host.NetworkMode.IsContainer()
	if !s.HasNet {
		return nil
	}
	req, err := s.network().SandboxRequest(e.networkDefaults())
	if err != nil {
		return err
	}
	undo.add(func(ctx context.Context) error { return e.detach(ctx, s.ID) })
	req.Helper = e.init
	s.Sandbox, err = e.cfg.Network.Attach(ctx, req)
	if err != nil {
		if model.KindOf(err) == model.Conflict {
			return model.Wrap(model.Conflict, err, "driver failed programming external connectivity on endpoint "+s.Name)
		}
		return model.Wrap(model.KindOf(err), err, "failed to set up container networking")
	}
	return nil
}

// newTask makes containerd's container and task in a shim that has room. If the shim turns out to be dead,
// it tries one other. program is the OCI runtime.
func (e *Engine) newTask(
	ctx context.Context, c *record, program string, rootfs []rootMount, s *saved, spec *specs.Spec, undo *undoList,
) (pid uint32, group string, err error) {
	for attempt := 0; ; attempt++ {
		g, err := e.groups.join(ctx)
		if err != nil {
			return 0, "", err
		}
		step := &undoList{ctx: undo.ctx}
		step.add(func(context.Context) error { e.groups.leave(g.id, false); return nil })
		pid, err = e.createTask(ctx, c, program, rootfs, s, spec, g.id, step)
		if err == nil {
			undo.steps = append(undo.steps, step.steps...)
			return pid, g.id, nil
		}
		uerr := step.run()
		gone := errdefs.IsUnavailable(err) || errdefs.IsNotFound(err) || strings.Contains(err.Error(), "ttrpc: closed")
		if attempt == 0 && gone && ctx.Err() == nil {
			_ = e.groups.condemn(g.id) // known: it was joined just now
			continue
		}
		return 0, "", errors.Join(err, uerr)
	}
}

func (e *Engine) createTask(
	ctx context.Context, c *record, program string, rootfs []rootMount, s *saved, spec *specs.Spec, group string, undo *undoList,
) (uint32, error) {
	uid, gid, err := s.UserNS.ToHost(int(spec.Process.User.UID), int(spec.Process.User.GID))
	if err != nil {
		return 0, err
	}
	runcOptions, err := typeurl.MarshalAnyToProto(e.runcOptions(program, uint32(uid), uint32(gid)))
	if err != nil {
		return 0, fmt.Errorf("encode runtime options: %w", err)
	}
	blank, taskOptions, err := shim.HandOver(spec, runcOptions)
	if err != nil {
		return 0, err
	}
	specAny, err := typeurl.MarshalAny(blank)
	if err != nil {
		return 0, fmt.Errorf("encode container specification: %w", err)
	}
	own := containers.Container{
		ID: c.id, Spec: specAny, SandboxID: group, Snapshotter: snapshotter, SnapshotKey: c.id,
		Runtime: containers.RuntimeInfo{Name: e.shim, Options: runcOptions},
	}
	_, err = e.client.ContainerService().Create(ctx, own)
	if errdefs.IsAlreadyExists(err) { // left by a run whose cleanup failed
		err = e.endRun(ctx, c.id)
		if err == nil {
			_, err = e.client.ContainerService().Create(ctx, own)
		}
	}
	if err != nil {
		return 0, fmt.Errorf("create container: %w", err)
	}
	undo.add(func(ctx context.Context) error { return ignoreNotFound(e.client.ContainerService().Delete(ctx, c.id)) })
	streams, err := e.streams(s, group)
	if err != nil {
		return 0, err
	}
	req := &tasks.CreateTaskRequest{
		ContainerID: c.id, Terminal: s.Config.Tty, Stdout: streams.String(),
		Rootfs: mount.ToProto(rootfs), Options: taskOptions,
	}
	if !s.Config.Tty {
		req.Stderr = req.Stdout
	}
	undo.add(func(ctx context.Context) error { return e.endRun(ctx, c.id) })
	resp, err := e.client.TaskService().Create(ctx, req)
	if err != nil {
		err = errgrpc.ToNative(err)
		if errdefs.IsUnavailable(err) || strings.Contains(err.Error(), "ttrpc: closed") {
			return 0, fmt.Errorf("create task: %w", err)
		}
		return 0, docker.StartError(err)
	}
	return resp.Pid, nil
}

func ignoreNotFound(err error) error {
	if errdefs.IsNotFound(err) || errdefs.IsNotFound(errgrpc.ToNative(err)) {
		return nil
	}
	return err
}

// deleteTimeout is how long deleteTask tries. A shim whose OCI runtime is broken never deletes a task, and the caller has
// acquired the container.
const deleteTimeout = 5 * time.Second

// deleteTask kills and deletes a task whatever its state.
func (e *Engine) deleteTask(ctx context.Context, id string) error {
	_, err := e.client.TaskService().Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id})
	if ignoreNotFound(err) == nil {
		return nil
	}
	if _, err := e.client.TaskService().Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: 9, All: true}); ignoreNotFound(err) != nil {
		e.log.LogAttrs(ctx, slog.LevelDebug, "leftover task was not killed", slog.String("container_id", id), slog.Any("error", err))
	}
	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	for {
		_, err = e.client.TaskService().Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id})
		if ignoreNotFound(err) == nil {
			return nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("delete task %s: %w", id, err)
		}
	}
}
