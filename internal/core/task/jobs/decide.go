package jobs

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

const (
	// MaxSkew is how far the leader's clock may be from the median of the managers' clocks for it to start runs.
	MaxSkew = time.Minute
	// maxAhead is how far in the future a mark may be before it counts as written by a wrong clock.
	maxAhead = 24 * time.Hour
	// keptRuns is the length of the history, apart from an older last success and last failure.
	keptRuns = 10
	// keepOneOff is how long a one-off command is kept after it has ended.
	keepOneOff = time.Hour
	// startGrace is how long a run has to start a task before a new spec replaces it. Nodes report a start after it has
	// happened, so without it the work of a run that starts normally could be done twice.
	startGrace = 10 * time.Second
	// recoveryInterval is how often a due run checks whether a recovery has brought its stack back.
	recoveryInterval = 5 * time.Second
)

// The reasons of runs that the overlap rule, a new spec or a user has stopped.
const (
	replacedReason = "a newer run replaced it"
	outdatedReason = "the job was updated before any task started, so a new run replaces it"
	canceledReason = "a user canceled it"
)

// View is the input of Decide for one service.
type View struct {
	// State is not limited to a scope. Decide reads the service, its record, its tasks, their nodes and its quota,
	// and after a recovery the other services of its stack.
	State     *store.Snapshot
	ServiceID string
	// Clock is the leader's wall clock, and Skew how far that is ahead of the median of the managers' clocks.
	Clock time.Time
	Skew  time.Duration
	// Since is when this leader first saw the newest run in its present phase, by the same monotonic clock as the time
	// that is passed to Decide.
	Since time.Time
}

// Plan is what Decide wants done. Apply writes it.
type Plan struct {
	// Record is the service's record after the plan; nil if it has none.
	Record *skepv1.JobRecord
	// Wake is when time alone could change the answer; zero means never.
	Wake time.Time
	// Started and Ended are the runs that the plan starts and ends, or nil. Skipped is set if it omits a due run.
	Started, Ended *skepv1.JobRun
	Skipped        bool

	serviceID string
	changed   bool
	service   *api.Service // set if it changes
	remove    bool
}

// Empty reports whether the plan changes nothing.
func (p Plan) Empty() bool { return !p.changed && p.service == nil && !p.remove }

// Apply writes the plan in a transaction on the state that it was made from.
func (p Plan) Apply(tx *store.Tx, random io.Reader) error {
	switch {
	case p.Empty():
		return nil
	case p.remove:
		if err := tx.Remove(model.Services, p.serviceID); err != nil {
			return err
		}
	case p.service != nil:
		if err := tx.Update(p.service); err != nil {
			return err
		}
	}
	return Put(tx, random, p.serviceID, p.Record)
}

// decision is a plan under construction.
type decision struct {
	View
	Plan

	now      time.Time
	job      *api.Service
	settings settings
}

// Decide ends the run of a service that is over, and starts the one that is due.
func Decide(v View, now time.Time) Plan {
	old, job := Find(v.State, v.ServiceID), v.State.Service(v.ServiceID)
	if !workload.HasRuns(job.GetSpec()) {
		return Plan{serviceID: v.ServiceID, changed: old != nil}
	}
	d := &decision{View: v, Plan: Plan{serviceID: v.ServiceID, Record: proto.CloneOf(old)}, now: now, job: job}
	var invalid error
	d.settings, invalid = readSettings(job.GetSpec().GetAnnotations().GetLabels())
	if old == nil {
		d.begin()
	}
	d.follow()
	if invalid == nil { // else it is a one-off command, or status reports the label
		d.schedule()
	}
	d.startQueued()
	if !workload.Scheduled(job.GetSpec()) {
		d.retire()
	}
	d.changed = !proto.Equal(old, d.Record)
	return d.Plan
}

// due reports whether the newest run has been in its phase for a time. If not, the plan wakes then.
func (d *decision) due(after time.Duration) bool {
	at := d.Since.Add(after)
	if at.After(d.now) {
		d.Wake = model.Earlier(d.Wake, at)
	}
	return !at.After(d.now)
}

// begin creates the record. A job that gets its schedule while it runs finishes that run. In the copy of a stack, a
// schedule starts paused, because its job could send the mail of the source again.
func (d *decision) begin() {
	d.Record = new(skepv1.JobRecord)
	if !workload.Scheduled(d.job.GetSpec()) {
		d.Record.Queued = new(skepv1.JobRun)
		return
	}
	d.Record.Paused = stackcopies.OfService(d.State, d.job.GetSpec()) != nil
	number := d.job.GetJobStatus().GetJobIteration().GetIndex()
	if previous := d.job.GetPreviousSpec(); previous != nil && !workload.HasRuns(previous) && d.mayRun(number) {
		started := cmp.Or(d.job.GetJobStatus().GetLastExecution(), timestamppb.New(d.Clock))
		d.Record.Runs = []*skepv1.JobRun{{Number: number, State: Running, Started: started}}
		d.keepSpec(previous, d.job.GetPreviousSpecVersion())
		d.Since = d.now
	}
}

func (d *decision) keepSpec(spec *api.ServiceSpec, version *api.Version) {
	d.Record.Spec, _ = proto.MarshalOptions{Deterministic: true}.Marshal(spec) // it was stored, so it can be encoded
	d.Record.SpecVersion = version.GetIndex()
}

// mayRun reports whether a task of a run is running or may still start, on a node that is not lost.
func (d *decision) mayRun(number uint64) bool {
	for t := range d.State.TasksByService(d.ServiceID) {
		state := t.GetStatus().GetState()
		switch {
		case t.GetJobIteration().GetIndex() != number || model.Terminal(state):
		case state < api.TaskState_ASSIGNED:
			if t.GetDesiredState() <= api.TaskState_COMPLETE {
				return true
			}
		case !orch.Lost(d.State.Node(t.GetNodeId())):
			return true
		}
	}
	return false
}

// outdated reports whether the spec of a scheduled job has changed since its running run began.
func (d *decision) outdated() bool {
	spec := new(api.ServiceSpec)
	return workload.Scheduled(d.job.GetSpec()) && proto.Unmarshal(d.Record.GetSpec(), spec) == nil &&
		!proto.Equal(specdiff.Normal(spec), specdiff.Normal(d.job.GetSpec()))
}

// hasStarted reports whether the program of any task of a run may have started.
func (d *decision) hasStarted(number uint64) bool {
	for t := range d.State.TasksByService(d.ServiceID) {
		switch state := t.GetStatus().GetState(); {
		case t.GetJobIteration().GetIndex() != number, state < api.TaskState_STARTING, state == api.TaskState_REJECTED:
		case state != api.TaskState_SHUTDOWN || t.GetStatus().GetContainer().GetContainerId() != "":
			return true
		}
	}
	return false
}

// follow records the result of the run in progress, and its end once its tasks have stopped.
func (d *decision) follow() {
	run := InProgress(d.Record)
	if run == nil {
		return
	}
	if run.GetState() == Running {
		d.judge(run)
	}
	if run.GetState() == Running && d.outdated() && !d.hasStarted(run.GetNumber()) && d.due(startGrace) {
		d.conclude(run, Stopped, outdatedReason)
		d.Record.Queued = cmp.Or(d.Record.GetQueued(), &skepv1.JobRun{Due: run.GetDue(), RequestedBy: run.GetRequestedBy()})
	}
	if run.GetState() == Running || d.mayRun(run.GetNumber()) {
		return
	}
	run.Ended, d.Ended, d.Since = timestamppb.New(d.Clock), run, d.now
	if d.Record.GetNotice().GetRun() < run.GetNumber() {
		d.Record.Notice = nil
	}
}

// judge sets the result of a running run that is over or has timed out.
func (d *decision) judge(run *skepv1.JobRun) {
	active := Active(d.job, d.Record)
	if active == nil {
		d.conclude(run, Failed, "its stored spec cannot be read")
		return
	}
	v := orch.View{
		ServiceID: d.ServiceID, Service: d.job, Runs: &orch.JobRuns{Active: active}, Nodes: map[string]*api.Node{},
		Tasks: slices.Collect(d.State.TasksByService(d.ServiceID)),
	}
	for _, t := range v.Tasks {
		if n := d.State.Node(t.GetNodeId()); n != nil {
			v.Nodes[n.GetId()] = n
		}
	}
	if active.GetSpec().GetGlobalJob() != nil {
		v.TeamNodes, v.Most = teams.NodesOf(d.State, model.NameOf(d.job)), quotas.MaxTasks(d.State, d.job)
		for n := range d.State.Nodes() {
			v.Nodes[n.GetId()] = n
		}
	}
	switch o := orch.OutcomeOf(v, d.now); {
	case !o.Over:
		if timeout := d.settings.timeout; timeout > 0 && d.due(timeout) {
			d.conclude(run, Failed, fmt.Sprintf("it did not finish within %s", timeout))
		}
	case o.Failed != nil:
		status := o.Failed.GetStatus()
		why := "its task was stopped"
		if n := d.State.Node(o.Failed.GetNodeId()); !model.Terminal(status.GetState()) && orch.Lost(n) {
			why = "the node of its task is down"
		}
		run.ExitCode = status.GetContainer().GetExitCode()
		d.conclude(run, Failed, cmp.Or(reason.ErrorWithoutOutput(status), why))
	case o.Completed == 0:
		d.conclude(run, Failed, "no available node matches its placement")
	default:
		d.conclude(run, Succeeded, "")
	}
}

func (d *decision) conclude(run *skepv1.JobRun, state skepv1.JobRun_State, why string) {
	run.State, run.Reason, d.Record.Spec = state, why, nil
}

// schedule advances the mark, and queues the newest run that is due.
func (d *decision) schedule() {
	r, schedule := d.Record, d.settings.schedule
	if r.GetPaused() {
		return
	}
	clock, skewed := d.Clock, d.Skew.Abs() > MaxSkew
	if skewed {
		clock = clock.Add(-d.Skew)
	}
	mark := r.GetMark().AsTime()
	switch {
	case mark.After(clock.Add(maxAhead)) && !skewed:
		d.notice(problemcode.ScheduleReset, fmt.Sprintf("its last due time, %s, came from a wrong clock and was reset", Format(mark)))
		mark = clock
	case r.GetSchedule() != d.settings.text && clock.After(mark):
		mark = clock
	}
	due := schedule.Latest(mark, clock)
	switch {
	case !skewed && mark.After(clock.Add(MaxSkew)) && schedule.Next(clock.Add(MaxSkew)).Before(mark):
		r.ClockError = "the clock was set back from " + Format(mark) + " or later"
		d.Wake = model.Earlier(d.Wake, d.now.Add(MaxSkew))
	case due.IsZero():
		r.ClockError = ""
	case skewed:
		r.ClockError = cmp.Or(r.GetClockError(), fmt.Sprintf("the leader's clock differs from the median of the managers' clocks by %s",
			d.Skew.Abs().Round(time.Second)))
	case recoveries.AwaitedBy(d.State, d.job) != "": // the mark stays, so the run is made up like any missed one
		r.ClockError, d.Wake = "", model.Earlier(d.Wake, d.now.Add(recoveryInterval))
	default:
		mark, r.ClockError = due, ""
		d.queue(due, clock)
	}
	r.Schedule, r.Mark, r.Next = d.settings.text, timestamppb.New(mark), nil
	if next := schedule.Next(mark); !next.IsZero() {
		r.Next = timestamppb.New(next)
		if next.After(clock) {
			d.Wake = model.Earlier(d.Wake, d.now.Add(next.Sub(clock)))
		}
	}
}

// queue queues a run that is due, unless it is too late or the overlap rule omits it.
func (d *decision) queue(due, clock time.Time) {
	var why string
	switch run := InProgress(d.Record); {
	case clock.Sub(due) > d.settings.late:
		why = fmt.Sprintf("it could not start within %s (%s)", d.settings.late, LateLabel)
	case d.Record.GetQueued() != nil && d.settings.overlap != replace:
		why = "another run was already waiting"
	case run != nil && d.settings.overlap != wait && d.settings.overlap != replace:
		why = fmt.Sprintf("run %d was still in progress", run.GetNumber())
	default:
		d.Record.Queued = &skepv1.JobRun{Due: timestamppb.New(due)}
		return
	}
	d.Skipped = true
	d.notice(problemcode.RunSkipped, fmt.Sprintf("the run due at %s was skipped: %s", Format(due), why))
}

func (d *decision) notice(code, text string) {
	d.Record.Notice = &skepv1.JobNotice{Code: code, Text: text, Run: Newest(d.Record).GetNumber()}
}

// startQueued starts the queued run, or stops the run that it replaces.
func (d *decision) startQueued() {
	r, run := d.Record, d.Record.GetQueued()
	if run == nil {
		return
	}
	if old := InProgress(r); old.GetState() == Running && d.settings.overlap == replace {
		d.conclude(old, Stopped, replacedReason)
		// One slow run is what the rule is for. If every run is replaced, the work is never done.
		if list := r.GetRuns(); len(list) > 1 && list[1].GetReason() == replacedReason {
			d.notice(problemcode.RunReplaced, fmt.Sprintf("runs %d and %d were replaced before they finished", list[1].GetNumber(), old.GetNumber()))
		}
		d.follow()
	}
	if InProgress(r) != nil {
		return
	}
	run.Number, run.State, run.Started = d.job.GetJobStatus().GetJobIteration().GetIndex()+1, Running, timestamppb.New(d.Clock)
	r.Runs, r.Queued, d.Started = append([]*skepv1.JobRun{run}, r.GetRuns()...), nil, run
	if len(r.GetRuns()) > keptRuns {
		kept := withLogs(r)
		older := slices.DeleteFunc(r.GetRuns()[keptRuns:], func(run *skepv1.JobRun) bool { return !slices.Contains(kept, run) })
		r.Runs = r.GetRuns()[:keptRuns+len(older)]
	}
	d.keepSpec(d.job.GetSpec(), d.job.GetSpecVersion())
	d.service = model.Clone(d.job)
	d.service.JobStatus = &api.JobStatus{JobIteration: &api.Version{Index: run.GetNumber()}, LastExecution: run.GetStarted()}
}

// retire releases the quota of a one-off command that has ended, and later removes it.
func (d *decision) retire() {
	switch {
	case InProgress(d.Record) != nil:
	case d.due(keepOneOff):
		d.remove, d.Record = true, nil
	case d.job.GetSpec().GetReplicatedJob().GetTotalCompletions() > 0:
		d.service = model.Clone(d.job)
		d.service.GetSpec().GetReplicatedJob().TotalCompletions = 0
	}
}

// Format formats a time for messages about runs.
func Format(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }

// Skew returns how far a clock is ahead of the median of itself and the others.
func Skew(own time.Time, others []time.Time) time.Duration {
	offsets := []time.Duration{0}
	for _, other := range others {
		offsets = append(offsets, own.Sub(other))
	}
	slices.Sort(offsets)
	return offsets[(len(offsets)-1)/2]/2 + offsets[len(offsets)/2]/2
}
