package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/worker/apisocket"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// retries returns the backoff for transient errors.
func retries() *backoff.Backoff {
	return backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 30 * time.Second, Jitter: 0.2})
}

// managed is one task of this node. Its loop, run, steps it; others may only update or
// remove it.
type managed struct {
	w     *worker
	id    string
	log   *slog.Logger
	wake  chan struct{} // signaled when task or removed changes
	local localPaths
	// resumed is set if the task comes from the database.
	resumed bool
	// launched is set once the container has started, which can be long before the task is running.
	launched atomic.Bool
	// withinReservation is what followReservation has last found.
	withinReservation atomic.Bool

	// retry, like the next twelve fields, is owned by run's goroutine.
	retry *backoff.Backoff
	// stored is set once the task is in the database.
	stored bool
	// asRoot is set if the container runs as root and the policy warns about that.
	asRoot bool
	// imageNote explains why the image may be out of date for its tag.
	imageNote string
	// stopBy is the deadline for killing the container. It is zero until pre_stop hooks start.
	stopBy time.Time
	// unhealthy is set if the container is being stopped because it failed its health check.
	unhealthy bool
	// sockets are those that it then listened at, if its health check calls localhost.
	sockets []lifecycle.Socket
	// wasHealthy is set once the container has passed its health check during the start of the task.
	wasHealthy bool
	// socket is the task's API socket; nil if it has none or has ended.
	socket *apisocket.Socket
	// mounted is set if this process has created the container with its cluster volumes.
	mounted bool
	// discarded is set once this process has removed a container that could not start, in order to create another.
	discarded bool
	// driver is nil unless the task is a CSI driver that is starting or running.
	driver *driverTask
	// formerMounts holds those of volumespec.FormerMounts that are still checked.
	formerMounts map[string]volumespec.FormerMount

	mu      sync.Mutex
	task    *api.Task // immutable; replaced on each change
	removed bool
	// cancel cancels the operation in progress.
	cancel context.CancelFunc
}

func stamp(t time.Time) *timestamppb.Timestamp { return timestamppb.New(t) }

func (m *managed) status() *api.TaskStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.task.GetStatus()
}

func (m *managed) current() (task *api.Task, removed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.task, m.removed
}

// update applies a newer assignment. Only the desired state can change, and the registry credentials if the image has
// not been pulled yet; a container is never modified.
func (m *managed) update(task *api.Task) {
	m.mu.Lock()
	known := m.task
	auth := task.GetSpec().GetContainer().GetPullOptions()
	login := known.GetStatus().GetState() < api.TaskState_READY && auth != nil &&
		!proto.Equal(auth, known.GetSpec().GetContainer().GetPullOptions())
	if !lifecycle.Replaces(known, task) || task.GetDesiredState() == known.GetDesiredState() && !login {
		m.mu.Unlock()
		return
	}
	next := shallowTask(known)
	next.DesiredState = task.GetDesiredState()
	if c := next.GetSpec().GetContainer(); c != nil && login {
		c.PullOptions = auth
	}
	m.task = next
	cancel := m.cancel
	if task.GetDesiredState() == known.GetDesiredState() || task.GetDesiredState() < api.TaskState_SHUTDOWN {
		cancel = nil // a pull continues; one in backoff is retried
	}
	m.mu.Unlock()
	if err := m.w.db.put(next); err != nil {
		m.log.Error("task not stored", slog.Any("error", err))
	}
	m.interrupt(cancel)
}

// remove asks the task's loop to remove the container and delete the task.
func (m *managed) remove() {
	m.mu.Lock()
	m.removed = true
	cancel := m.cancel
	m.mu.Unlock()
	m.interrupt(cancel)
}

func (m *managed) interrupt(cancel context.CancelFunc) {
	signal(m.wake)
	if cancel != nil {
		cancel()
	}
}

func shallowTask(t *api.Task) *api.Task {
	c := new(api.Task)
	proto.Merge(c, t)
	return c
}

// run steps the task until ctx ends or the task is removed.
func (m *managed) run(ctx context.Context) {
	defer m.closeSocket()
	first, _ := m.current()
	m.formerMounts = volumespec.FormerMounts(first)
	for ctx.Err() == nil {
		task, removed := m.current()
		if removed {
			if m.dispose(ctx) {
				m.dropDriver(task)
				m.volumesChanged()
				return
			}
			continue
		}
		m.followDriver(ctx, task)
		action := lifecycle.Next(task.GetDesiredState(), task.GetStatus().GetState())
		if action == lifecycle.Rest {
			if model.Terminal(task.GetStatus().GetState()) {
				m.closeSocket()
			}
			select {
			case <-ctx.Done():
				return
			case <-m.wake:
			}
			continue
		}
		op, cancel := context.WithCancel(ctx)
		m.mu.Lock()
		m.cancel = cancel
		if action == lifecycle.Stop && len(preStop(task)) > 0 {
			m.cancel = nil // a stop in progress is never canceled, so that no hook runs twice
		}
		stale := m.task != task || m.removed
		m.mu.Unlock()
		if stale {
			cancel()
			continue
		}
		status, err := m.do(op, task, action)
		cancelled := op.Err() != nil
		cancel()
		m.apply(ctx, task, status, err, cancelled)
	}
}

// apply makes the outcome of an action the task's status.
func (m *managed) apply(ctx context.Context, task *api.Task, status *api.TaskStatus, err error, cancelled bool) {
	fault, byHost := errors.AsType[*hostError](err)
	switch {
	case err == nil && status == nil:
		m.retry.Reset()
		return
	case err != nil && (cancelled || ctx.Err() != nil):
		return // the desired state changed; choose the next action again
	case byHost:
		status = m.rejection(task, fault)
		m.log.Warn("task rejected", slog.String("error", status.GetErr()))
	case err != nil && temporary(err):
		after := m.retry.NextAfter(wanted(err))
		m.log.Warn("task action failed, trying again", slog.Any("error", err), slog.Duration("after", after))
		if now := task.GetStatus(); now.GetState() < api.TaskState_RUNNING && now.GetErr() != err.Error() {
			status = newStatus(now, now.GetState(), m.w.cfg.Clock())
			reason.SetError(status, err.Error(), reason.OfError(err))
			m.record(status)
		}
		m.pause(ctx, after)
		return
	case err != nil:
		now := task.GetStatus()
		status = newStatus(now, lifecycle.Failed(now.GetState()), m.w.cfg.Clock())
		status.Message = lifecycle.Message(now.GetState())
		reason.SetError(status, err.Error(), reason.OfError(err))
		m.log.Warn("task failed", slog.String("state", model.StateName(status.GetState())), slog.Any("error", err))
	}
	m.retry.Reset()
	m.record(status)
}

// pause waits for d, or until the task is updated or removed.
func (m *managed) pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-m.wake:
	case <-t.C:
	}
}

// wanted returns the minimum retry delay that err specifies, from a registry's rate limit or the backoff after a
// failure. It is zero for other errors.
func wanted(err error) time.Duration {
	if later, ok := errors.AsType[*retryAfterError](err); ok {
		return later.after
	}
	if limited, ok := errors.AsType[*runtime.LimitedError](err); ok {
		return limited.After
	}
	return 0
}

// record makes status the task's and reports it.
func (m *managed) record(status *api.TaskStatus) {
	m.mu.Lock()
	next := shallowTask(m.task)
	next.Status = status
	m.task = next
	m.mu.Unlock()
	m.w.report(m.id, status)
	m.volumesChanged()
}

// temporary reports whether err is transient.
func temporary(err error) bool {
	if slow, ok := errors.AsType[*runtime.MountError](err); ok && slow.Slow {
		return true
	}
	return model.KindOf(err) == model.Unavailable || errors.Is(err, context.DeadlineExceeded) || wanted(err) > 0
}

// do performs one action and returns the new status; nil for none.
func (m *managed) do(ctx context.Context, task *api.Task, action lifecycle.Action) (*api.TaskStatus, error) {
	now := task.GetStatus()
	switch action { //nolint:exhaustive // the rest follows
	case lifecycle.Accept:
		return newStatus(now, api.TaskState_ACCEPTED, m.w.cfg.Clock()), nil
	case lifecycle.BeginPrepare:
		return newStatus(now, api.TaskState_PREPARING, m.w.cfg.Clock()), nil
	case lifecycle.BeginStart:
		return newStatus(now, api.TaskState_STARTING, m.w.cfg.Clock()), nil
	case lifecycle.Rest:
		return nil, nil //nolint:nilnil // nothing to do
	}
	if action == lifecycle.Prepare {
		if err := m.awaitHost(task); err != nil {
			return nil, err
		}
	}
	// Without a record, a restarted daemon would not manage a new container. One that exists must be handled anyway.
	if !m.stored {
		err := m.w.db.put(task)
		m.stored = err == nil
		if err != nil && action == lifecycle.Prepare {
			return nil, m.blame(ctx, fmt.Errorf("store the task on its node: %w", err))
		}
	}
	if task.GetSpec().GetAttachment() != nil {
		return m.doAttachment(ctx, task, action)
	}
	if p := imagespec.PluginOf(task.GetSpec()); p != nil {
		return m.doPlugin(ctx, task, p, action)
	}
	if err := m.openSocket(ctx, task); err != nil {
		return nil, err
	}
	switch action {
	case lifecycle.Prepare:
		return m.prepare(ctx, task)
	case lifecycle.Start:
		return m.start(ctx, task)
	case lifecycle.Observe:
		return m.observe(ctx, task)
	case lifecycle.Stop:
		return m.stop(ctx, task)
	default:
		return nil, fmt.Errorf("unknown action %d", action)
	}
}

// slot acquires a place in one of the node's queues.
func (m *managed) slot(ctx context.Context, slots *keyed.Fair) (release func(), err error) {
	task, _ := m.current()
	return slots.Acquire(ctx, queueKey(task))
}

// queueKey returns the key under which a task waits in the node's queues, which stacks share fairly.
func queueKey(t *api.Task) string { return stackname.Shortest(t.GetServiceAnnotations().GetName()) }

// find returns the task's container, nil if there is none.
func (m *managed) find(ctx context.Context, task *api.Task) (*container.InspectResponse, error) {
	id := task.GetStatus().GetContainer().GetContainerId()
	if id == "" {
		id = model.TaskName(task)
	}
	c, err := m.w.cfg.Engine.Inspect(ctx, id)
	if model.KindOf(err) == model.NotFound {
		return nil, nil //nolint:nilnil // nil means none
	}
	return c, err
}

func (m *managed) prepare(ctx context.Context, task *api.Task) (*api.TaskStatus, error) {
	if err := m.w.checkOverlays(ctx, task); err != nil {
		return nil, err
	}
	c, err := m.find(ctx, task)
	if err != nil {
		return nil, err
	}
	var id string
	if c != nil {
		id = c.ID
	} else {
		id, err = m.pullAndCreate(ctx, task)
		if err != nil {
			return nil, err
		}
	}
	if err := m.checkBeforeCommit(ctx, task); err != nil {
		return nil, err
	}
	s := newStatus(task.GetStatus(), api.TaskState_READY, m.w.cfg.Clock())
	if id != "" {
		s.RuntimeStatus = &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: id}}
	}
	return s, nil
}

// pullAndCreate pulls the task's images and creates its container. It returns no ID for a task with cluster volumes,
// whose container createWithVolumes creates.
func (m *managed) pullAndCreate(ctx context.Context, task *api.Task) (string, error) {
	opts, err := m.createOptions(task)
	if err != nil {
		return "", err
	}
	for _, one := range imageSpecs(task.GetSpec().GetContainer()) {
		if err := m.pullStep(ctx, one); err != nil {
			return "", reason.Wrap(err, reason.New(reason.ImageUnavailable))
		}
	}
	if err := m.awaitDirectories(ctx, task, opts.Within); err != nil {
		return "", err
	}
	if volumespec.HasClusterMount(task.GetSpec()) {
		return "", nil
	}
	return m.create(ctx, task, opts)
}

// createOptions describes the task's container, without its cluster volumes.
func (m *managed) createOptions(task *api.Task) (*runtime.CreateOptions, error) {
	opts, err := m.w.convert(task)
	if err != nil {
		return nil, err
	}
	opts.Digest, err = signatures.Check(task)
	if err != nil {
		return nil, reason.Wrap(err, reason.New(reason.ImageUnavailable))
	}
	opts.OnRoot, err = m.rootRule(task)
	if err != nil {
		return nil, err
	}
	opts.Within, err = m.w.confined(task)
	if err != nil {
		return nil, err
	}
	return opts, m.w.addDriver(opts, task)
}

// create creates the task's container.
func (m *managed) create(ctx context.Context, task *api.Task, opts *runtime.CreateOptions) (string, error) {
	release, err := m.slot(ctx, m.w.creating) // after the pull, which must not block other tasks
	if err != nil {
		return "", err
	}
	defer release()
	opts.Config.Image = imageOf(ctx, m.w.cfg.Engine, task)
	var id string
	create := func(ctx context.Context) (err error) {
		var warnings []string
		id, warnings, err = m.w.cfg.Engine.Create(ctx, *opts)
		for _, w := range warnings {
			m.log.Warn("container created with a warning", slog.String("warning", w))
		}
		return err
	}
	remove := func(ctx context.Context) error { return m.w.cfg.Engine.Remove(ctx, id, true, true) }
	if err := m.w.mounting(task, func() error { return m.runStep(ctx, startStep{run: create, undo: remove}) }); err != nil {
		return "", err
	}
	return id, nil
}

func (m *managed) start(ctx context.Context, task *api.Task) (*api.TaskStatus, error) {
	c, err := m.find(ctx, task)
	if err != nil {
		return nil, err
	}
	if volumespec.HasClusterMount(task.GetSpec()) && (c == nil || c.State.Status == container.StateCreated && !m.mounted) {
		return m.createWithVolumes(ctx, task, c)
	}
	switch {
	case c == nil && task.GetStatus().GetContainer().GetContainerId() == "":
		return m.recreate(ctx, task)
	case c == nil:
		return nil, errors.New("the task's container is gone")
	case c.State.Status == container.StateCreated:
		if err := m.confirmResumed(task); err != nil {
			return nil, err
		}
		if err := m.holdUnsafeOverlap(ctx, task, c); err != nil {
			return nil, err
		}
		if err := m.awaitClient(ctx, task, c.ID); err != nil {
			return nil, err
		}
		m.w.anonymous.add(m.id, c)
		err := m.exclusively(ctx, task, func() error { return m.launch(ctx, task, c.ID) })
		if errors.Is(err, runtime.ErrRecreate) && !m.discarded {
			return nil, m.discard(ctx, c.ID)
		}
		if err != nil {
			return nil, err
		}
	}
	m.announceLog()
	if err := m.postStart(ctx, task, c.ID); err != nil {
		return nil, err
	}
	c, err = m.up(ctx, task, c.ID)
	if err != nil {
		return nil, err
	}
	c, err = m.awaitDriver(ctx, c)
	if err != nil {
		return nil, err
	}
	if c.State.Running && optionsOf(task).Ready != nil {
		c, err = m.watch(ctx, task, c)
		if err != nil {
			return nil, err
		}
	}
	c, err = m.confirmRunning(ctx, c)
	if err != nil {
		return nil, err
	}
	if !c.State.Running {
		return m.ended(ctx, task, c)
	}
	if err := m.checkFormerMounts(ctx, task, c.ID); err != nil {
		return nil, err
	}
	s := newStatus(task.GetStatus(), api.TaskState_RUNNING, m.w.cfg.Clock())
	s.Message += m.imageNote
	if m.asRoot {
		s.Message += model.RootNote
		reason.SetError(s, "", reason.New(reason.RunsAsRoot))
	}
	s.RuntimeStatus = containerStatus(c)
	s.PortStatus = portStatus(task, c)
	return s, nil
}

// launch starts a task's container, after obtaining any required volume claims and lease from the leader.
func (m *managed) launch(ctx context.Context, task *api.Task, id string) error {
	if err := m.claimVolumes(ctx, task); err != nil {
		return err
	}
	if err := m.w.fence.begin(ctx, task, id); err != nil {
		return err
	}
	m.waitBecause("")
	if err := m.renewVolumes(ctx, task, id); err != nil {
		return err
	}
	release, err := m.slot(ctx, m.w.starting) // after the manager calls, which must not block other tasks
	if err != nil {
		return err
	}
	defer release()
	if err := m.verifyVolumes(task); err != nil {
		return err
	}
	step := startStep{
		run: func(ctx context.Context) error {
			if err := m.w.cfg.Engine.Start(ctx, id); !errors.Is(err, runtime.ErrNotModified) {
				return err
			}
			return nil
		},
		undo:     func(ctx context.Context) error { return m.w.cfg.Engine.Remove(ctx, id, true, true) },
		mustWait: mustNotOverlap(task),
	}
	if err := m.w.mounting(task, func() error { return m.runStep(ctx, step) }); err != nil {
		return fmt.Errorf("starting container failed: %w", err)
	}
	m.w.rejected.note(slotPrefix(task), nil)
	return nil
}

// up waits until a container listens at the ports of its routes, and is healthy or, if it has no health check, listens
// on its other ports. It also returns when the container exits.
func (m *managed) up(ctx context.Context, task *api.Task, id string) (*container.InspectResponse, error) {
	exit, err := m.w.cfg.Engine.Wait(ctx, id, container.WaitConditionNotRunning)
	if err != nil {
		return nil, err
	}
	checked, stop := m.startEarlyChecks(ctx, task, id)
	defer stop()
	route := &routeWait{m: m, task: task}
	slow := backoff.New(backoff.Policy{First: 50 * time.Millisecond, Max: time.Second})
	fast := backoff.New(backoff.Policy{First: listenPollFirst, Max: listenPollMax})
	for {
		c, err := m.w.cfg.Engine.Inspect(ctx, id)
		if err != nil {
			return nil, err
		}
		health := container.NoHealthcheck
		if c.State.Health != nil {
			health = c.State.Health.Status
		}
		m.wasHealthy = m.wasHealthy || health == container.Healthy
		switch {
		case !c.State.Running:
			return c, nil
		case health == container.Unhealthy:
			return m.killUnhealthy(ctx, task, id)
		}
		waiting, err := route.check(ctx, c)
		if err != nil {
			return nil, err
		}
		if waiting {
			m.announce(task, c)
		}
		poll := slow
		switch {
		case health == container.Starting:
		case waiting && route.recent():
			poll = fast
		case waiting:
		case health == container.Healthy:
			return c, nil
		default:
			return m.listening(ctx, task, c, exit)
		}
		select {
		case <-exit:
		case <-checked:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(poll.Next()):
		}
	}
}

// killUnhealthy ends a container that failed its health check.
func (m *managed) killUnhealthy(ctx context.Context, task *api.Task, id string) (*container.InspectResponse, error) {
	m.unhealthy = true
	m.sockets = m.socketsForLocalhostCheck(ctx, id)
	if _, err := m.end(ctx, task, id); err != nil {
		return nil, err
	}
	return m.w.cfg.Engine.Inspect(ctx, id)
}

// observe waits for the container to exit.
func (m *managed) observe(ctx context.Context, task *api.Task) (*api.TaskStatus, error) {
	c, err := m.find(ctx, task)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, errors.New("the task's container is gone")
	}
	if c.State.Running {
		c, err = m.watch(ctx, task, c)
		if err != nil {
			return nil, err
		}
		if c.State.Running {
			return nil, model.Errorf(model.Unavailable, "container %s is still running after the wait returned", c.ID)
		}
	}
	return m.ended(ctx, task, c)
}

// watch returns the container when it has ended or, if the task is starting, has passed its readiness probe. An
// unhealthy container is stopped.
func (m *managed) watch(ctx context.Context, task *api.Task, c *container.InspectResponse) (*container.InspectResponse, error) {
	exit, err := m.w.cfg.Engine.Wait(ctx, c.ID, container.WaitConditionNotRunning)
	if err != nil {
		return nil, err
	}
	var checkHealth, checkMounts <-chan time.Time
	if c.State.Health != nil {
		checkHealth = time.Tick(time.Second)
	}
	if len(m.formerMounts) > 0 {
		checkMounts = time.Tick(formerMountsInterval)
	}
	addresses := m.newAddressCheck(task, c)
	ready, stop := m.startProbes(ctx, task, c)
	defer stop()
	for {
		select {
		case <-exit:
			return m.w.cfg.Engine.Inspect(ctx, c.ID)
		case <-ctx.Done():
			return nil, ctx.Err()
		case failure := <-ready.results:
			if ready.observe(task, failure) {
				return m.w.cfg.Engine.Inspect(ctx, c.ID)
			}
		case <-addresses.due:
			addresses.run()
		case <-checkMounts:
			if err := m.checkFormerMounts(ctx, task, c.ID); err != nil {
				return nil, err
			}
		case <-checkHealth:
			now, err := m.w.cfg.Engine.Inspect(ctx, c.ID)
			if err != nil {
				return nil, err
			}
			if now.State.Health != nil && now.State.Health.Status == container.Unhealthy {
				return m.killUnhealthy(ctx, task, c.ID)
			}
		}
	}
}

// ended returns the status of a task whose container ended by itself.
func (m *managed) ended(ctx context.Context, task *api.Task, c *container.InspectResponse) (*api.TaskStatus, error) {
	exit := m.exitOf(ctx, task, c)
	state, text := exit.Status()
	s := newStatus(task.GetStatus(), state, m.w.cfg.Clock())
	reason.SetError(s, text, exit.Reason())
	s.RuntimeStatus = containerStatus(c)
	return s, nil
}

// stop stops the container with its stop signal and grace period.
func (m *managed) stop(ctx context.Context, task *api.Task) (*api.TaskStatus, error) {
	c, err := m.find(ctx, task)
	if err != nil {
		return nil, err
	}
	s := newStatus(task.GetStatus(), api.TaskState_SHUTDOWN, m.w.cfg.Clock())
	if c == nil {
		return s, nil
	}
	if c.State.Running {
		m.w.awaitWithdrawal(ctx, task)
		m.awaitUnmounts(ctx, task)
		began := time.Now()
		warning, err := m.end(ctx, task, c.ID)
		if err != nil {
			return nil, model.Wrap(model.Unavailable, err, "stop container")
		}
		if warning != nil {
			reason.SetError(s, warning.Error(), reason.OfError(warning))
		}
		c, err = m.w.cfg.Engine.Inspect(ctx, c.ID)
		if err != nil {
			return nil, err
		}
		if outlastedGrace(task, c, time.Since(began)) {
			reason.SetError(s, s.GetErr(), reason.OfStatus(s).With(reason.Killed))
		}
	}
	s.RuntimeStatus = containerStatus(c)
	return s, nil
}

// dispose removes the container and deletes the task. It reports whether it succeeded.
func (m *managed) dispose(ctx context.Context) bool {
	if ended, _ := m.current(); m.w.hasHeir(ended) {
		m.pause(ctx, time.Second)
		return false
	}
	release, err := m.slot(ctx, m.w.removing)
	if err != nil {
		return false
	}
	defer release()
	task, _ := m.current()
	if task.GetSpec().GetAttachment() != nil {
		m.lose(ctx, task)
		m.w.finished(m.id)
		return true
	}
	if imagespec.PluginOf(task.GetSpec()) != nil {
		m.w.finished(m.id)
		m.w.wakePruner()
		return true
	}
	c, err := m.find(ctx, task)
	if err == nil && c != nil {
		if c.State.Running {
			_, err = m.end(ctx, task, c.ID)
		}
		if err == nil {
			m.w.archiveLog(ctx, c)
			err = m.w.cfg.Engine.Remove(ctx, c.ID, true, true)
		}
	}
	if err != nil && model.KindOf(err) != model.NotFound {
		if ctx.Err() == nil {
			after := m.retry.Next()
			m.log.Warn("container not removed, trying again", slog.Any("error", err), slog.Duration("after", after))
			m.pause(ctx, after)
		}
		return false
	}
	m.w.finished(m.id)
	return true
}

func containerStatus(c *container.InspectResponse) *api.TaskStatus_Container {
	return &api.TaskStatus_Container{Container: &api.ContainerStatus{
		ContainerId: c.ID, Pid: int32(c.State.Pid), ExitCode: int32(c.State.ExitCode),
	}}
}
