package orch

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// item is a task while a plan is being built, with both its edited and its original version.
type item struct {
	*api.Task
	old *api.Task // nil for a task that the plan creates
	// gone is set when the plan deletes the record.
	gone bool
	// excluded is set while another task has this task's slot. The task keeps its desired state, because its node may
	// return or because it has been set aside.
	excluded bool
	// compared and differs cache the input and result of the last comparison with the service, which a decision needs
	// several times.
	compared comparison
	differs  bool
	// violates caches whether the task's node no longer meets its constraints.
	violates *bool
}

// comparison holds the inputs to the comparison of a task with its service that can change during a decision.
type comparison struct {
	spec    *api.ServiceSpec
	desired api.TaskState
}

// live reports whether the task is meant to run, now or soon.
func (i *item) live() bool {
	return !i.gone && !i.excluded && i.GetDesiredState() <= api.TaskState_RUNNING
}

// heldBack reports whether the task is held: its desired state is still READY.
func (i *item) heldBack() bool { return i.GetDesiredState() == api.TaskState_READY }

// stopped reports whether the task has ended.
func (i *item) stopped() bool { return model.Terminal(i.GetStatus().GetState()) }

// running reports whether the task's observed state is RUNNING.
func (i *item) running() bool { return i.GetStatus().GetState() == api.TaskState_RUNNING }

// assigned reports whether the task has reached the state ASSIGNED, or a later one.
func (i *item) assigned() bool { return i.GetStatus().GetState() >= api.TaskState_ASSIGNED }

// inSlot reports whether the task has its slot: the plan neither deletes nor excludes it.
func (i *item) inSlot() bool { return !i.gone && !i.excluded }

// because reports whether the status of the task has a reason.
func (i *item) because(code reason.Code) bool { return reason.OfTask(i.Task).Has(code) }

// failedOrRejected reports whether a task failed or was rejected, and its start is not retried.
func (i *item) failedOrRejected() bool { return i.endedItself() && !completedTask(i) && !i.retried() }

// mayRun reports whether the task is assigned to a node that has not reported it as terminated.
func (i *item) mayRun() bool {
	return !i.gone && !i.stopped() && i.GetStatus().GetState() >= api.TaskState_ASSIGNED
}

// endedItself reports whether the task terminated without being shut down.
func (i *item) endedItself() bool {
	switch i.GetStatus().GetState() {
	case api.TaskState_COMPLETE, api.TaskState_FAILED, api.TaskState_REJECTED:
		return true
	default:
		return false
	}
}

// work is a plan under construction.
type work struct {
	View
	now     time.Time
	service *api.Service // edited copy once touched
	touched bool
	tasks   []*item // oldest first
	// leaving holds, by slot, the tasks marked for removal that may still be running. It includes View.Former.
	leaving map[slotKey][]*item
	homes   []*item          // tasks that pin later tasks of their slots to a node
	places  int              // number of slots with tasks that are meant to run
	canary  *workload.Canary // set in the canary phase of an update
	ahead   time.Duration    // skew of the clock that wrote the stored timestamps
	wake    time.Time
	// verdictDeferred is set while a route fails, and another service may be the cause or it has had too few requests.
	verdictDeferred bool
	notes           []model.Note
	// rollouts is the edited record of the service, and rollout its current one. Both are nil if it has none.
	rollouts *rollout.Record
	rollout  *skepv1.Rollout
	// available counts the slots that serve, and obstacle is why the rollout has not stopped a task.
	available availability
	obstacle  obstacle
	retries   retries
	// headroom is the unused part of the result of View.Headroom, once that has been called.
	headroom *Headroom
	asked    bool
	// pending caches whether the update has tasks, of which none is running.
	pending *bool
	// mayOverlap caches whether the spec and the old tasks allow starting first by default.
	mayOverlap *bool
	// revisions caches comparisons of tasks with the service's spec.
	revisions revisions
}

func newWork(v View, now time.Time) *work {
	w := &work{View: v, now: now, service: v.Service}
	w.measure()
	w.reset()
	return w
}

// reset discards the changes to tasks, but keeps those to the service and its rollouts.
func (w *work) reset() {
	w.tasks = make([]*item, 0, len(w.Tasks))
	w.wake, w.notes, w.asked, w.pending = time.Time{}, nil, false, nil
	w.obstacle, w.retries, w.mayOverlap = noObstacle, retries{}, nil
	for _, t := range w.Tasks {
		w.tasks = append(w.tasks, &item{Task: t, old: t})
	}
	slices.SortFunc(w.tasks, func(a, b *item) int {
		return cmp.Or(
			created(a.Task).Compare(created(b.Task)),
			// On equal timestamps, a task that is stopping precedes its replacement.
			cmp.Compare(b.GetDesiredState(), a.GetDesiredState()),
			cmp.Compare(a.GetId(), b.GetId()),
		)
	})
}

// due reports whether the time at has been reached. If not, the plan wakes then.
func (w *work) due(at time.Time) bool {
	if at.After(w.now) {
		w.wake = model.Earlier(w.wake, at)
		return false
	}
	return true
}

func (w *work) note(subject, format string, args ...any) {
	w.notes = append(w.notes, model.Note{Subject: subject, Text: fmt.Sprintf(format, args...)})
}

// desire raises a task's desired state. It never lowers it.
func (w *work) desire(i *item, to api.TaskState) {
	if i.gone || i.GetDesiredState() >= to {
		return
	}
	w.edit(i).DesiredState = to
}

// edit returns a shallow copy of an item's task, whose fields may be replaced.
func (w *work) edit(i *item) *api.Task {
	if i.Task == i.old {
		i.Task = model.CopyTask(i.old)
	}
	return i.Task
}

// label sets a label of a task, or removes it if the value is "".
func (w *work) label(i *item, key, value string) { i.Task = workload.WithTaskLabel(i.Task, key, value) }

// editService returns a mutable copy of the service.
func (w *work) editService() *api.Service {
	if !w.touched {
		w.service, w.touched = model.Clone(w.service), true
	}
	return w.service
}

// create adds a held task to a slot. startHeld starts it, in the same plan unless it has to wait.
func (w *work) create(s *slot) *item {
	var earlier *item
	for _, t := range s.tasks {
		preferred := earlier == nil || t.GetDesiredState() <= earlier.GetDesiredState()
		if t.mayRun() && !t.heldBack() && preferred {
			earlier = t
		}
	}
	i := w.add(s)
	if earlier != nil {
		model.SetTaskLabel(i.Task, workload.ReplacesLabel, earlier.GetId())
	}
	return i
}

// add is create without a label that names an earlier task.
func (w *work) add(s *slot) *item { return w.addOf(w.template(), s) }

// addOf is add for the spec of a given service.
func (w *work) addOf(service *api.Service, s *slot) *item {
	i := &item{Task: NewTask(service, w.Cluster, s.number, s.node, api.TaskState_READY, w.NewID(), w.Clock)}
	if w.Protected {
		model.SetTaskLabel(i.Task, workload.ProtectedLabel, "true")
	}
	w.tasks = append(w.tasks, i)
	s.tasks = append(s.tasks, i)
	return i
}

// NewTask returns a task with the service's current spec, for a slot or, in the global modes, for a node. The task
// shares the spec's messages with the service.
func NewTask(s *api.Service, c *api.Cluster, slot uint64, nodeID string, desired api.TaskState, id string, now time.Time) *api.Task {
	stamp := timestamppb.New(now)
	t := &api.Task{
		Id:                 id,
		Meta:               &api.Meta{CreatedAt: stamp, UpdatedAt: stamp},
		ServiceAnnotations: s.GetSpec().GetAnnotations(),
		Spec:               model.TemplateOf(s.GetSpec()),
		SpecVersion:        s.GetSpecVersion(),
		ServiceId:          s.GetId(),
		Slot:               slot,
		NodeId:             nodeID,
		Status: &api.TaskStatus{
			State:     api.TaskState_NEW,
			Timestamp: stamp,
			Message:   "created",
		},
		Endpoint:     &api.Endpoint{},
		DesiredState: desired,
	}
	if t.Spec == nil {
		t.Spec = &api.TaskSpec{}
	}
	if e := s.GetSpec().GetEndpoint(); e != nil {
		t.Endpoint.Spec = e
	}
	switch {
	case t.Spec.GetLogDriver() != nil:
		t.LogDriver = t.Spec.GetLogDriver()
	case c.GetSpec().GetTaskDefaults().GetLogDriver() != nil:
		t.LogDriver = c.GetSpec().GetTaskDefaults().GetLogDriver()
	}
	if model.IsJob(s.GetSpec()) {
		t.JobIteration = &api.Version{Index: s.GetJobStatus().GetJobIteration().GetIndex()}
	}
	if s.GetSpec().GetReplicatedJob() != nil && slot == 0 {
		model.SetTaskLabel(t, lifecycle.SlotZeroLabel, "true")
	}
	return t
}

// removeAll marks all tasks of a removed service for removal.
func (w *work) removeAll() {
	for _, i := range w.tasks {
		w.desire(i, api.TaskState_REMOVE)
	}
}

// plan returns the changes relative to the view: first the service and its rollouts, because the other changes follow
// from them, then the tasks, oldest first.
func (w *work) plan() model.Plan {
	p := model.Plan{Wake: w.wake, Notes: w.notes}
	included := w.tasks
	for n, i := range w.tasks {
		if w.Limit > 0 && len(p.Changes) >= w.Limit {
			p.Wake, included = w.now.Add(1), w.tasks[:n]
			break
		}
		switch {
		case i.gone && i.old == nil:
		case i.gone:
			p.Changes = append(p.Changes, model.Change{Kind: model.Remove, Object: i.old})
		case i.old == nil:
			p.Changes = append(p.Changes, model.Change{Kind: model.Create, Object: i.Task})
		case i.Task != i.old:
			p.Changes = append(p.Changes, model.Change{Kind: model.Update, Object: i.Task})
		}
	}
	p.Changes = slices.Insert(p.Changes, 0, w.rolloutChanges(included)...)
	return p
}
