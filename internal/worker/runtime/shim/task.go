package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"github.com/containerd/log"
	"github.com/containerd/ttrpc"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-dev/skep/internal/worker/runtime/shim/deleted"
)

// drainTime is how long a deleted task's output may take to arrive.
const drainTime = 2 * time.Second

// deleteTime bounds the background deletion of a task.
const deleteTime = 30 * time.Second

// Tasks is the task service. It may be called from any goroutine.
type Tasks struct {
	taskapi.TTRPCTaskService

	ctx       context.Context //nolint:containedctx // the shim's life, for the exit watchers
	grouped   atomic.Bool     // a sandbox: the shim stays when its last task goes
	listening sync.Once
	pipes     execPipes

	mu      sync.Mutex
	streams map[string]*stream // by task id
	// mains are the main processes by task id. Holding the handles keeps a signal from reaching
	// another process that reuses the PID.
	mains map[string]*os.Process
	// making are the tasks that are being created.
	making map[string]*creation
}

// creation is a task that is being created. Tasks.mu guards unwanted.
type creation struct {
	done     chan struct{}
	unwanted bool // a Delete call gave up waiting for the creation
}

// NewTasks wraps containerd's task service for one shim that lives as long as ctx.
func NewTasks(ctx context.Context, inner taskapi.TTRPCTaskService) *Tasks {
	return &Tasks{
		TTRPCTaskService: inner, ctx: ctx, streams: map[string]*stream{}, mains: map[string]*os.Process{}, making: map[string]*creation{},
	}
}

// RegisterTTRPC registers the service with the shim's server.
func (t *Tasks) RegisterTTRPC(server *ttrpc.Server) error {
	taskapi.RegisterTTRPCTaskService(server, t)
	return nil
}

func (t *Tasks) stream(id string) *stream {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.streams[id]
}

// Create creates a task and connects its streams.
func (t *Tasks) Create(ctx context.Context, r *taskapi.CreateTaskRequest) (*taskapi.CreateTaskResponse, error) {
	spec, ours, err := ParseSpec(r.Stdout)
	if err != nil {
		return nil, err
	}
	if !ours {
		return t.TTRPCTaskService.Create(ctx, r)
	}
	if err := placeSpec(r.Bundle, r.Options, spec.Key); err != nil {
		return nil, err
	}
	t.listening.Do(func() { err = listen(spec.Socket, t.stream) })
	if err != nil { // tasks work without; attach will say that it does not
		log.G(ctx).WithError(err).Error("serve streams")
	}
	s, stdin, stdout, stderr, err := newStream(spec, r.Bundle, r.Terminal, func() {
		// A task that is gone has already closed it.
		_, _ = t.CloseIO(t.ctx, &taskapi.CloseIORequest{ID: r.ID, Stdin: true})
	})
	if err != nil {
		return nil, err
	}
	r.Stdin, r.Stdout, r.Stderr = stdin, stdout, stderr
	made := &creation{done: make(chan struct{})}
	t.mu.Lock()
	t.streams[r.ID], t.making[r.ID] = s, made
	t.mu.Unlock()
	defer t.created(r.ID, made)
	resp, err := t.TTRPCTaskService.Create(ctx, r)
	if err != nil {
		t.drop(r.ID, 0)
		return nil, err
	}
	if len(r.Rootfs) > 0 {
		// The container has its root file system in a mount namespace of its own. Here it would only make the list of
		// mounts longer, which the runtime reads several times with each start.
		if err := unix.Unmount(filepath.Join(r.Bundle, "rootfs"), unix.MNT_DETACH); err != nil {
			log.G(ctx).WithError(err).WithField("id", r.ID).Warn("unmount root file system")
		}
	}
	if main, err := os.FindProcess(int(resp.Pid)); err == nil { // else containerd's way of signalling remains
		t.mu.Lock()
		t.mains[r.ID] = main
		t.mu.Unlock()
	}
	return resp, nil
}

// created finishes the creation of a task. containerd asks only once to delete a task whose creation
// it abandoned, so such a task would otherwise stay in the created state forever.
func (t *Tasks) created(id string, made *creation) {
	t.mu.Lock()
	delete(t.making, id)
	unwanted := made.unwanted
	t.mu.Unlock()
	close(made.done)
	if !unwanted {
		return
	}
	ctx, cancel := context.WithTimeout(t.ctx, deleteTime)
	defer cancel()
	if _, err := t.Delete(ctx, &taskapi.DeleteRequest{ID: id}); err != nil {
		log.L.WithError(err).WithField("id", id).Error("delete abandoned task")
	}
}

// awaitCreated waits until a task is not being created. If ctx ends first, the goroutine that
// creates the task deletes it.
func (t *Tasks) awaitCreated(ctx context.Context, id string) error {
	t.mu.Lock()
	made := t.making[id]
	t.mu.Unlock()
	if made == nil {
		return nil
	}
	select {
	case <-made.done:
		return nil
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.making[id] == made {
		made.unwanted = true
	}
	return ctx.Err()
}

// deleteCreated deletes a task. One whose program has not been started is killed first: it waits
// for its start, and not every runtime deletes it then.
func (t *Tasks) deleteCreated(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	if state, err := t.State(ctx, &taskapi.StateRequest{ID: r.ID}); err != nil || state.Status != tasktypes.Status_CREATED {
		return t.TTRPCTaskService.Delete(ctx, r)
	}
	if _, err := t.TTRPCTaskService.Kill(ctx, &taskapi.KillRequest{ID: r.ID, Signal: uint32(syscall.SIGKILL), All: true}); err != nil {
		log.G(ctx).WithError(err).WithField("id", r.ID).Warn("kill task before its start")
	}
	if _, err := t.Wait(ctx, &taskapi.WaitRequest{ID: r.ID}); err != nil {
		log.G(ctx).WithError(err).WithField("id", r.ID).Warn("wait for the exit of a task that was not started")
	}
	return t.TTRPCTaskService.Delete(ctx, r)
}

// drop forgets a task and closes its streams.
func (t *Tasks) drop(id string, timeout time.Duration) {
	t.mu.Lock()
	s := t.streams[id]
	if main := t.mains[id]; main != nil {
		_ = main.Release() // never fails
	}
	delete(t.streams, id)
	delete(t.mains, id)
	t.mu.Unlock()
	t.pipes.release(id, "")
	if s != nil {
		s.finish(timeout)
	}
}

// Start starts a task's main process, whose exit is then recorded, or an exec's.
func (t *Tasks) Start(ctx context.Context, r *taskapi.StartRequest) (*taskapi.StartResponse, error) {
	resp, err := t.TTRPCTaskService.Start(ctx, r)
	t.pipes.with(r.ExecID, func(ends *pipeEnds) { closeFiles(ends.given[:]) })
	if err != nil || r.ExecID != "" {
		return resp, err
	}
	if s := t.stream(r.ID); s != nil && s.spec.ExitPath != "" {
		go t.record(r.ID, int(resp.Pid), s.spec.ExitPath)
	}
	return resp, nil
}

func (t *Tasks) record(id string, pid int, path string) {
	w, err := t.Wait(t.ctx, &taskapi.WaitRequest{ID: id})
	if err != nil {
		return // deleted before it ended, or the shim ends
	}
	if err := WriteExit(path, Exit{PID: pid, Code: w.ExitStatus, At: w.ExitedAt.AsTime()}); err != nil {
		log.L.WithError(err).WithField("id", id).Error("record exit status")
	}
}

// Delete deletes a task after its output has been written. One that is being created is deleted
// when that is done.
func (t *Tasks) Delete(ctx context.Context, r *taskapi.DeleteRequest) (*taskapi.DeleteResponse, error) {
	if r.ExecID != "" {
		resp, err := t.TTRPCTaskService.Delete(ctx, r)
		if err == nil {
			t.pipes.release(r.ID, r.ExecID)
		}
		return resp, err
	}
	if err := t.awaitCreated(ctx, r.ID); err != nil {
		return nil, err
	}
	resp, err := t.deleteCreated(ctx, r)
	if err != nil {
		return nil, err
	}
	if s := t.stream(r.ID); s != nil {
		_ = deleted.Mark(s.bundle) // without it, containerd's cleanup only takes longer
	}
	t.drop(r.ID, drainTime)
	return resp, nil
}

// Kill signals a task's main process directly. The runtime's kill command would cost one more
// process for each task, and containerd's service keeps the task locked meanwhile, which
// delays the exits of all other tasks.
func (t *Tasks) Kill(ctx context.Context, r *taskapi.KillRequest) (*emptypb.Empty, error) {
	if r.All || r.ExecID != "" {
		return t.TTRPCTaskService.Kill(ctx, r)
	}
	t.mu.Lock()
	main := t.mains[r.ID]
	if main == nil {
		t.mu.Unlock()
		return t.TTRPCTaskService.Kill(ctx, r)
	}
	err := main.Signal(syscall.Signal(r.Signal))
	t.mu.Unlock()
	if errors.Is(err, os.ErrProcessDone) {
		err = fmt.Errorf("process already finished: %w", errdefs.ErrNotFound)
	}
	if err != nil {
		return nil, errgrpc.ToGRPC(err)
	}
	return &emptypb.Empty{}, nil
}

// Pids lists a task's processes. A restarted containerd treats a task without any as leaked
// and discards its exit status, so a stopped task reports its former main process.
func (t *Tasks) Pids(ctx context.Context, r *taskapi.PidsRequest) (*taskapi.PidsResponse, error) {
	resp, err := t.TTRPCTaskService.Pids(ctx, r)
	if err == nil && len(resp.Processes) > 0 {
		return resp, nil
	}
	t.mu.Lock()
	pid := 0
	if main := t.mains[r.ID]; main != nil {
		pid = main.Pid
	}
	t.mu.Unlock()
	if pid == 0 {
		return resp, err
	}
	state, serr := t.State(ctx, &taskapi.StateRequest{ID: r.ID})
	if serr != nil || state.Status != tasktypes.Status_STOPPED {
		return resp, err
	}
	return &taskapi.PidsResponse{Processes: []*tasktypes.ProcessInfo{{Pid: uint32(pid)}}}, nil
}

// Shutdown ends an ungrouped shim that has no task left.
func (t *Tasks) Shutdown(ctx context.Context, r *taskapi.ShutdownRequest) (*emptypb.Empty, error) {
	if t.grouped.Load() {
		return &emptypb.Empty{}, nil
	}
	return t.TTRPCTaskService.Shutdown(ctx, r)
}
