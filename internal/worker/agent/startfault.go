package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file finds out whether the node is the reason that a task does not start. Such a task is rejected at once, so that
// the leader can try another node. If its slot comes back because no other node fits, the next task backs off.

const (
	// slowStep is how long a step of a start may take before the host is probed, and slowStepInterval the time between
	// further probes. A step that is merely slow, such as a large pull, is never given up.
	slowStep         = 2 * time.Second
	slowStepInterval = 10 * time.Second
)

// hostError is the failure of a start for a cause of the node. It does not unwrap, because the kind of its cause must not
// make it look transient.
type hostError struct{ cause error }

func (e *hostError) Error() string { return e.cause.Error() }

// startStep is a call of the engine that a task needs in order to start.
type startStep struct {
	run func(context.Context) error
	// undo, which may be nil, is called if run succeeds after the task has given it up.
	undo func(context.Context) error
	// mustWait is set if the task may not give the step up.
	mustWait bool
}

// runStep runs a step, and returns a hostError if it fails or hangs while the host is faulty. After a hang, the step may
// still be running.
func (m *managed) runStep(ctx context.Context, step startStep) error {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- step.run(call) }()
	probeDue := time.NewTimer(slowStep)
	defer probeDue.Stop()
	probed := make(chan error, 1)
	for {
		select {
		case err := <-done:
			return m.blame(ctx, err)
		case <-probeDue.C:
			// A step that hangs must be given up even if the task is to stop.
			go func() { probed <- m.w.host.check(context.WithoutCancel(ctx)) }()
		case fault := <-probed:
			if errors.Is(fault, errHangs) && !step.mustWait {
				go m.undoLate(context.WithoutCancel(ctx), step, done)
				return &hostError{fault}
			}
			probeDue.Reset(slowStepInterval)
		}
	}
}

// undoLate waits for a step that was given up, and undoes it if it has succeeded after all.
func (m *managed) undoLate(ctx context.Context, step startStep, done <-chan error) {
	if err := <-done; err != nil || step.undo == nil {
		return
	}
	if err := step.undo(ctx); err != nil {
		m.log.Warn("container of a rejected task not removed", slog.Any("error", err))
	}
}

// blame returns the error of a step, or a hostError if the host is faulty.
func (m *managed) blame(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || wanted(err) > 0 || errors.Is(err, runtime.ErrRecreate) {
		return err
	}
	if known, ok := errors.AsType[*hostError](err); ok && errors.Is(known.cause, errHangs) { // a probe could hang as long again
		return err
	}
	fault := m.w.host.check(ctx)
	if fault == nil {
		return err
	}
	m.log.Warn("start failed on a faulty node", slog.Any("error", err))
	return &hostError{fault}
}

// errNoRoomForImage does not name the image, because all teams see the fault of a node.
var errNoRoomForImage = errors.New("the disk of its data root has no room for an image")

// pullStep makes an image available. A failed pull frees what it has written, so that the probes may find room. The node
// is then the cause only if it is low on space: an image can be too large for any disk.
func (m *managed) pullStep(ctx context.Context, spec *api.ContainerSpec) error {
	err := m.runStep(ctx, startStep{run: func(ctx context.Context) error { return m.pull(ctx, spec) }})
	_, known := errors.AsType[*hostError](err)
	if triedToWrite := err != nil && wanted(err) == 0; !triedToWrite || known || !lacksSpace(err) || !m.w.host.lowOnSpace() {
		return err
	}
	m.log.Warn("image does not fit on the disk", slog.Any("error", err))
	m.w.host.writeFailed(errNoRoomForImage)
	return &hostError{errNoRoomForImage}
}

// lacksSpace reports whether an error is ENOSPC or EDQUOT. containerd passes on only the text.
func lacksSpace(err error) bool {
	return strings.Contains(err.Error(), syscall.ENOSPC.Error()) || strings.Contains(err.Error(), syscall.EDQUOT.Error())
}

// runsOnce reports whether a task's program is meant to run only once.
func runsOnce(task *api.Task) bool {
	return task.GetJobIteration() != nil || model.RestartCondition(task.GetSpec()) != api.RestartPolicy_ANY
}

// mustNotOverlap reports whether a task could do harm if it ran for a moment beside its replacement.
func mustNotOverlap(task *api.Task) bool {
	return runsOnce(task) || volumespec.HasWritableMount(task.GetSpec()) || fenced(task)
}

// confirmResumed returns a transient error for a task that must run only once and is known only from the database. Its
// rejection may not have been stored, and another node may have run it since.
func (m *managed) confirmResumed(task *api.Task) error {
	if m.resumed && runsOnce(task) && !m.w.confirmed.Load() {
		return model.Errorf(model.Unavailable, "waiting for a manager to confirm the task")
	}
	return nil
}

// awaitHost returns an error with a delay if the previous task of the slot has just been rejected by this node.
func (m *managed) awaitHost(task *api.Task) error {
	if m.w.host.fault() == "" {
		return nil
	}
	return m.w.rejected.backoffError(slotPrefix(task))
}

// checkBeforeCommit probes the host for a task whose failure to start would be costly: it replaces a running one, which
// stops as soon as this one is prepared, or its volumes tie its slot to this node once they are claimed.
func (m *managed) checkBeforeCommit(ctx context.Context, task *api.Task) error {
	replaces := workload.Replaces(task) != "" && task.GetDesiredState() == api.TaskState_READY
	if !replaces && !volumespec.HasNodeVolume(task.GetSpec()) && !volumes.MayBePinned(task) {
		return nil
	}
	if fault := m.w.host.check(ctx); fault != nil {
		return &hostError{fault}
	}
	return ctx.Err()
}

// rejection returns the status of a task that the node could not start.
func (m *managed) rejection(task *api.Task, fault *hostError) *api.TaskStatus {
	text := fmt.Sprintf("node %s cannot start tasks: %s", m.w.cfg.Hostname, fault)
	m.w.rejected.note(slotPrefix(task), errors.New(text))
	others := slices.DeleteFunc(workload.FailedNodes(task), func(name string) bool { return name == m.w.cfg.Hostname })
	others = slices.Compact(others)
	if len(others) > 0 {
		text += "; the start has also failed because of " + strings.Join(others, " and ")
	}
	status := newStatus(task.GetStatus(), api.TaskState_REJECTED, m.w.cfg.Clock())
	reason.SetError(status, text, reason.New(reason.NodeCannotStart))
	return status
}

// wakeTasks makes the tasks that back off try again.
func (w *worker) wakeTasks() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.tasks {
		signal(m.wake)
	}
}
