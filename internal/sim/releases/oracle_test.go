package releases

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// oracle checks the rules of rollouts. It sees the changes to the service, its tasks and the nodes, as `docker events` and
// `docker inspect` show them, and the result of GetRollout. It reads neither the stored record nor labels of tasks.
type oracle struct {
	*swarm

	serviceID   string
	parallelism int
	labels      *api.Annotations
	cursor      *replica.Cursor
	log         []entry
	notes       int // since the last check

	service *api.Service
	tasks   map[string]*api.Task
	nodes   map[string]*api.Node
	// switching are the slots whose serving task the swarm has stopped, until another task has run or failed there.
	switching map[uint64]bool
	// failed is set once the current update has been paused by a failure.
	failed bool
	// failedIn holds the images that have failed in each slot.
	failedIn map[uint64][]string
	// stable is the image that an automatic rollback must return to; "" if the oracle cannot tell.
	stable string
	// succeeded are the images of which a rollout has succeeded.
	succeeded map[string]bool
	// images and verdicts are by rollout ID.
	images   map[uint64]string
	verdicts map[uint64]skepv1.Rollout_Phase
	// last is the rollout before the latest command.
	last *skepv1.Rollout
}

func newOracle(s *swarm, spec *api.ServiceSpec) *oracle {
	o := &oracle{
		swarm: s, parallelism: int(spec.GetUpdate().GetParallelism()), labels: spec.GetAnnotations(), cursor: s.state.Follow(),
		tasks: map[string]*api.Task{}, nodes: map[string]*api.Node{}, switching: map[uint64]bool{}, succeeded: map[string]bool{},
		failedIn: map[uint64][]string{}, images: map[uint64]string{1: good + ":0"}, verdicts: map[uint64]skepv1.Rollout_Phase{},
	}
	for n := range o.cursor.Snapshot().Nodes() {
		o.nodes[n.GetId()] = n
	}
	o.note("create %v", spec)
	return o
}

// maxNotes bounds the lines that one check adds to the log, so that a livelock does not displace its cause.
const maxNotes = 60

// logLines is the length of the log in the report of a violation.
const logLines = 120

func imageOf(s *api.Service) string { return s.GetSpec().GetTask().GetContainer().GetImage() }

// entry is a line of the log, which is formatted only after a violation.
type entry struct {
	at     time.Time
	format string
	args   []any
}

func (o *oracle) note(format string, args ...any) {
	o.notes++
	if o.notes < maxNotes {
		o.log = append(o.log, entry{time.Now(), format, args})
	}
}

func (o *oracle) violation(format string, args ...any) {
	o.Helper()
	lines := []string{fmt.Sprintf(format, args...)}
	for _, e := range slices.Concat(o.log[:1], o.log[max(1, len(o.log)-logLines):]) {
		lines = append(lines, e.at.Format("04:05.000 ")+fmt.Sprintf(e.format, e.args...))
	}
	o.Fatal(strings.Join(lines, "\n"))
}

func (o *oracle) progress() *skepv1.RolloutProgress {
	o.Helper()
	p, err := o.history.GetRollout(o.Context(), &skepv1.GetRolloutRequest{ServiceId: o.serviceID})
	if err != nil {
		o.Fatal(err)
	}
	return p
}

// after checks that a command has changed only what it names.
func (o *oracle) after(command string) {
	o.note("> %s", command)
	keeps := command == "scale" || command == "label"
	if !keeps && !slices.Contains([]string{"deploy good", "deploy bad", "force update", "rotate secret"}, command) {
		return
	}
	p, err := o.history.GetRollout(o.Context(), &skepv1.GetRolloutRequest{ServiceId: o.serviceID, Id: o.last.GetId()})
	if err != nil {
		o.Fatal(err)
	}
	switch r, next := p.GetRollout(), p.GetNext(); {
	case !keeps && next == nil:
		o.violation("%s has not begun a rollout", command)
	case !keeps:
	case next != nil && next.GetKind() != skepv1.Rollout_KIND_AUTOMATIC_ROLLBACK, o.last.GetPaused() && !r.GetPaused(),
		r.GetPromoted() != o.last.GetPromoted():
		o.violation("%s has changed the rollout from %v to %v, followed by %v", command, o.last, r, next)
	}
}

// check reads the changes since its last call.
func (o *oracle) check() {
	events, reset := o.cursor.Drain()
	o.notes = 0
	if reset {
		o.Fatal("changes were lost")
	}
	// The resources are not read: their changes only say when to ask for the rollout again.
	changed := slices.ContainsFunc(events, func(e model.Event) bool { return e.Table == model.Services || e.Table == model.Resources })
	for len(events) > 0 {
		n := 1
		for n < len(events) && (events[n].New == nil || versionOf(events[n]) == versionOf(events[0])) {
			n++
		}
		o.checkWrite(events[:n])
		events = events[n:]
	}
	if o.livelock.Load() {
		o.violation("the controllers keep writing")
	}
	o.checkSecrets()
	if changed {
		o.checkVerdicts()
	}
}

// checkSecrets checks that the secrets of the service, and of the tasks that are meant to run, exist.
func (o *oracle) checkSecrets() {
	exists := func(what string, spec *api.TaskSpec) {
		if id := spec.GetContainer().GetSecrets()[0].GetSecretId(); o.cursor.Snapshot().Secret(id) == nil {
			o.violation("%s needs the secret %.4s, which was removed", what, id)
		}
	}
	exists("the service", o.service.GetSpec().GetTask())
	for id, t := range o.tasks {
		if t.GetDesiredState() <= api.TaskState_RUNNING && t.GetStatus().GetState() < api.TaskState_RUNNING && (t.GetNodeId() == "" || o.available(t)) {
			exists(id, t.GetSpec())
		}
	}
}

func versionOf(e model.Event) uint64 {
	if e.New == nil {
		return 0
	}
	return e.New.GetMeta().GetVersion().GetIndex()
}

// checkWrite checks the changes of one transaction.
func (o *oracle) checkWrite(events []model.Event) {
	var stopped, removed []*api.Task
	for _, e := range events {
		switch now := e.New.(type) {
		case *api.Service:
			o.serviceChanged(now)
		case *api.Node:
			o.nodes[now.GetId()] = now
			o.note("node %s: %v %v", now.GetId(), now.GetStatus().GetState(), now.GetSpec().GetAvailability())
		case *api.Task:
			old := o.tasks[now.GetId()]
			o.taskChanged(old, now)
			switch {
			case !o.serves(old) || o.serves(now) || now.GetStatus().GetState() != api.TaskState_RUNNING:
			case now.GetDesiredState() == api.TaskState_REMOVE:
				removed = append(removed, now)
			default:
				stopped = append(stopped, now)
			}
		case nil:
			delete(o.tasks, e.ID())
		}
	}
	slots := o.slots()
	for slot := range o.switching {
		if _, wanted := slots[slot]; !wanted {
			delete(o.switching, slot)
		}
	}
	for _, t := range removed {
		o.checkScaleDown(t, slots)
	}
	for _, t := range stopped {
		if !o.replaced(t) {
			o.checkStop(t, slots)
			o.switching[t.GetSlot()] = true
		}
	}
}

func (o *oracle) taskChanged(old, t *api.Task) {
	o.tasks[t.GetId()] = t
	state := t.GetStatus().GetState()
	if old.GetDesiredState() != t.GetDesiredState() || old.GetStatus().GetState() != state && state >= api.TaskState_RUNNING {
		o.note("task %d.%.4s of %s on %q: %v, wanted %v", t.GetSlot(), t.GetId(), t.GetSpec().GetContainer().GetImage(), t.GetNodeId(), state,
			t.GetDesiredState())
	}
	if state >= api.TaskState_FAILED {
		o.failedIn[t.GetSlot()] = append(o.failedIn[t.GetSlot()], t.GetSpec().GetContainer().GetImage())
	}
	interrupted := t.GetNodeId() != "" && !o.available(t)
	if old.GetDesiredState() <= api.TaskState_RUNNING && (interrupted || state >= api.TaskState_RUNNING && state != api.TaskState_SHUTDOWN &&
		old.GetStatus().GetState() != state) {
		delete(o.switching, t.GetSlot())
	}
}

func (o *oracle) serviceChanged(s *api.Service) {
	old, u := o.service, s.GetUpdateStatus()
	o.service = s
	o.note("service of %s with %d replicas: %v %s", imageOf(s), s.GetSpec().GetReplicated().GetReplicas(), u.GetState(), u.GetMessage())
	if u.GetState() == api.UpdateStatus_UNKNOWN || imageOf(old) != imageOf(s) || u.GetState() >= api.UpdateStatus_ROLLBACK_STARTED {
		o.failed = false
	}
	if u.GetState() == api.UpdateStatus_PAUSED && strings.Contains(u.GetMessage(), "due to failure") {
		o.failed = true
	}
	if old.GetPreviousSpec() != nil && s.GetPreviousSpec() == nil && behaviour(imageOf(s)) != good {
		o.violation("the automatic rollback has chosen %s, which cannot run", imageOf(s))
	}
}

// available reports whether a task's node is up and not drained.
func (o *oracle) available(t *api.Task) bool {
	n := o.nodes[t.GetNodeId()]
	return n != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN && n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN
}

func (o *oracle) serves(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_RUNNING && t.GetDesiredState() == api.TaskState_RUNNING && o.available(t)
}

// slots returns, for each slot that is meant to have a task, whether one serves.
func (o *oracle) slots() map[uint64]bool {
	slots := map[uint64]bool{}
	for _, t := range o.tasks {
		if t.GetDesiredState() <= api.TaskState_RUNNING {
			slots[t.GetSlot()] = slots[t.GetSlot()] || o.serves(t)
		}
	}
	return slots
}

// checkScaleDown checks that the slot of a serving task is not removed in favour of one that does not serve.
func (o *oracle) checkScaleDown(t *api.Task, slots map[uint64]bool) {
	if _, kept := slots[t.GetSlot()]; kept || volumespec.Stays(o.labels) || !o.succeeded[t.GetSpec().GetContainer().GetImage()] {
		return
	}
	for slot, serves := range slots {
		if !serves && !o.runsSomewhere(slot) {
			o.violation("slot %d served and was removed, while slot %d does not serve and was kept", t.GetSlot(), slot)
		}
	}
}

// replaced reports whether another task runs in the slot of a task and is meant to, even on a node that is being drained.
func (o *oracle) replaced(old *api.Task) bool {
	for _, t := range o.tasks {
		if t.GetSlot() == old.GetSlot() && t.GetDesiredState() == api.TaskState_RUNNING && o.runs(t) {
			return true
		}
	}
	return false
}

func (o *oracle) runs(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_RUNNING && o.nodes[t.GetNodeId()].GetStatus().GetState() != api.NodeStatus_DOWN
}

// runsSomewhere reports whether a slot has a running task, even on a node that is being drained.
func (o *oracle) runsSomewhere(slot uint64) bool {
	for _, t := range o.tasks {
		if t.GetSlot() == slot && o.runs(t) {
			return true
		}
	}
	return false
}

// checkStop checks a stop that has taken a slot out of service. A task of a revision that has not succeeded may be
// stopped by a rollback at any time, and so may a canary, which is such a task even if only a secret has changed.
func (o *oracle) checkStop(t *api.Task, slots map[uint64]bool) {
	image := t.GetSpec().GetContainer().GetImage()
	if !o.succeeded[image] || image == imageOf(o.service) || workload.IsCanary(t) || o.isOfUnprovenRestart(t) {
		return
	}
	retry := slices.Contains(o.failedIn[t.GetSlot()], imageOf(o.service)) // as when the old task has returned with its node
	if o.failed && behaviour(imageOf(o.service)) != good && !retry {
		o.violation("slot %d was taken out of service for %s, which has failed", t.GetSlot(), imageOf(o.service))
	}
	var switching, down, ready int
	for slot, serves := range slots {
		switch {
		case serves, o.runsSomewhere(slot) && slot != t.GetSlot() && !o.switching[slot]:
			ready++
		case slot == t.GetSlot():
		case o.switching[slot]:
			switching++
		default:
			down++
		}
	}
	switch {
	case switching >= o.parallelism:
		o.violation("slot %d was taken out of service beside %d others", t.GetSlot(), switching)
	case volumespec.Stays(o.labels) && switching+down >= o.parallelism && o.parallelism == 1:
		o.violation("slot %d of a service with skep.stay was taken out of service while %d others are down", t.GetSlot(), switching+down)
	case ready < workload.MinReady(o.labels) && switching+down > 0 && o.parallelism == 1:
		o.violation("slot %d was taken out of service, which leaves %d ready while others are down", t.GetSlot(), ready)
	}
}

// isOfUnprovenRestart reports whether a user's rollback has overtaken the rollout of a task before that had succeeded. Its
// image has, if that rollout was a restart or a rotation.
func (o *oracle) isOfUnprovenRestart(t *api.Task) bool {
	current := o.progress().GetRollout()
	if current.GetKind() != skepv1.Rollout_KIND_RESTORE {
		return false
	}
	p, err := o.history.GetRollout(o.Context(), &skepv1.GetRolloutRequest{ServiceId: o.serviceID, Id: current.GetId() - 1})
	if err != nil {
		o.Fatal(err)
	}
	return !p.GetRollout().GetStable() && t.GetSpecVersion().GetIndex() >= p.GetRollout().GetFirstSpecVersion()
}

// checkVerdicts checks that a verdict never changes, that a bad release never succeeds, and that an automatic rollback
// returns to the last release that did.
func (o *oracle) checkVerdicts() {
	current := o.progress().GetRollout()
	began := current.GetId() > max(1, o.last.GetId())
	o.last, o.images[current.GetId()] = current, imageOf(o.service)
	recent := []*skepv1.Rollout{current}
	if began { // so each rollout is read twice after its end
		p, err := o.history.GetRollout(o.Context(), &skepv1.GetRolloutRequest{ServiceId: o.serviceID, Id: max(current.GetId(), 3) - 2})
		if err != nil {
			o.Fatal(err)
		}
		recent = []*skepv1.Rollout{p.GetRollout(), p.GetNext(), current}
	}
	for _, r := range recent {
		id, image := r.GetId(), o.images[r.GetId()]
		was, seen := o.verdicts[id]
		o.verdicts[id] = r.GetPhase()
		switch {
		case was >= skepv1.Rollout_PHASE_SUCCEEDED && was != r.GetPhase():
			o.violation("the verdict on rollout %d has changed from %v to %v", id, was, r.GetPhase())
		case r.GetStable() && image != "" && behaviour(image) != good:
			o.violation("rollout %d of %s is stable", id, image)
		case !seen && r.GetKind() == skepv1.Rollout_KIND_AUTOMATIC_ROLLBACK && image != "" && image != o.stable:
			o.violation("the automatic rollback has chosen %s, want %s", image, o.stable)
		case was == r.GetPhase():
		case r.GetPhase() == skepv1.Rollout_PHASE_SUCCEEDED, !seen && r.GetStable(), r.GetStable() && was < skepv1.Rollout_PHASE_SUCCEEDED:
			o.stable, o.succeeded[image] = image, true
			o.note("rollout %d of %s is stable", id, image)
		}
	}
}
