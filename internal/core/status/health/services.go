package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// NoMatchingNode is the reason of a global service that has no node to run on. That may be intended, so it is no problem.
const NoMatchingNode = "no available node matches its placement"

// service is the evaluation of one service.
type service struct {
	*skepv1.ServiceOverview

	record *api.Service
	// slots are those that count towards the total; surplus are about to be removed.
	slots, surplus []*slot
	// total is the number of tasks that are to run or complete.
	total uint64
	// code is the service's problem code. It is "" if there is no problem, or if only the update has one.
	code string
	down *api.Node // the node whose loss causes the problem
	// obstacle is why the replacement of a task on that node does not start, if known.
	obstacle string
	// rollout is the current rollout.
	rollout *skepv1.Rollout
	// update describes an update that is paused, blocked or rolled back.
	update update
	// runs is the record of a scheduled job or a one-off command.
	runs *skepv1.JobRecord
	// oneAddress is a serving task that listens at only one of its addresses, or nil.
	oneAddress *api.Task
	// facts are set only for the services that the evaluation has read.
	facts specFacts
}

func modeOf(spec *api.ServiceSpec) string {
	switch {
	case spec.GetGlobal() != nil:
		return "global"
	case spec.GetReplicatedJob() != nil:
		return "replicated-job"
	case spec.GetGlobalJob() != nil:
		return "global-job"
	default:
		return "replicated"
	}
}

// service evaluates one service.
func (e *evaluation) service(record *api.Service) *service {
	if v := e.judged[record]; v != nil {
		return v
	}
	if workload.HasRuns(record.GetSpec()) {
		return e.jobWithRuns(record)
	}
	return e.judgeService(record)
}

// judgeService evaluates a service by its tasks.
func (e *evaluation) judgeService(record *api.Service) *service {
	v := &service{record: record, slots: e.slots(record), ServiceOverview: &skepv1.ServiceOverview{
		Id: record.GetId(), Name: record.GetSpec().GetAnnotations().GetName(), Mode: modeOf(record.GetSpec()),
	}}
	v.rollout = rollout.CurrentOf(e.State, record)
	if e.OmitOutput {
		v.rollout = rollout.WithoutOutput(v.rollout)
	}
	e.selectSlots(v)
	v.oneAddress = v.oneAddressTask()
	var asleep uint64
	for _, s := range v.slots {
		switch s.state {
		case serving:
			v.Running++
		case completed:
			v.Completed++
		case sleeping:
			asleep++
		case gaveUp:
			v.Failed++
		case starting, failing:
		}
	}
	v.Desired = v.total - min(v.total, v.GetCompleted()+asleep)
	if job := record.GetSpec().GetReplicatedJob(); job != nil {
		v.Desired = min(v.GetDesired(), max(1, job.GetMaxConcurrent()))
	}
	e.judgeUpdate(v)
	switch {
	case v.GetRunning() < v.GetDesired() || v.GetFailed() > 0:
		e.judgeShortfall(v)
	case v.GetDesired() > 0:
		e.judgeServing(v)
	case asleep > 0:
		v.Health, v.Reason = Idle, "its tasks exited with code 0 and run again after the restart delay"
	case v.GetCompleted() > 0:
		v.Health, v.Reason = Complete, "complete: all tasks ended, and the restart policy starts no new ones"
	case autoscale.Asleep(record):
		v.Health, v.Reason = Idle, "it is scaled to zero until the next request"
	case isGlobal(record):
		v.Health, v.Reason = Idle, NoMatchingNode
	default:
		v.Health = Idle
	}
	if v.code == "" {
		v.Reason = cmp.Or(v.update.text, v.GetReason())
		switch {
		case v.update.code != "":
			v.Health = Degraded
		case v.updating() && v.GetHealth() != Unknown && v.total > 0:
			v.Health = Changing
		}
	}
	return v
}

// selectSlots drops the slots that are not meant to have a task, and sets the total.
func (e *evaluation) selectSlots(v *service) {
	spec := v.record.GetSpec()
	if !isGlobal(v.record) {
		v.total = spec.GetReplicated().GetReplicas() + spec.GetReplicatedJob().GetTotalCompletions()
		if uint64(len(v.slots)) > v.total { // it is being scaled down
			slices.SortStableFunc(v.slots, func(a, b *slot) int { return cmp.Compare(a.state, b.state) })
			v.slots, v.surplus = v.slots[:v.total], v.slots[v.total:]
		}
		return
	}
	constraints, _ := teams.Constraints(e.State, spec) // validated when stored
	eligible := func(n *api.Node) bool {
		return n != nil && n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN && constraint.MatchAll(constraints, n)
	}
	var up, lost []*slot
	for _, s := range v.slots {
		switch n := e.State.Node(s.task.GetNodeId()); {
		case s.state == completed && model.IsJob(v.record.GetSpec()):
			up = append(up, s)
		case !eligible(n), n.GetSpec().GetAvailability() == api.NodeSpec_PAUSE && s.state == starting && !wanted(s.task):
		case isDown(n):
			lost = append(lost, s)
		default:
			up = append(up, s)
		}
	}
	// Nodes that are down do not count, unless the service has no others.
	v.slots = up
	if len(up) == 0 {
		v.slots = lost
	}
	v.total = uint64(len(v.slots))
	if v.total == 0 { // the orchestrator may not have seen the service yet
		for n := range e.State.Nodes() {
			if eligible(n) && model.TakesTasks(n) {
				v.total++
			}
		}
	}
}

// judgeServing sets the health of a service that has all its tasks.
func (e *evaluation) judgeServing(v *service) {
	v.Health = Healthy
	for _, s := range v.slots {
		if loop := e.crashLoop(v.record, s); loop != nil {
			v.Health, v.code, v.Reason, v.ShortSince = Degraded, problemcode.CrashLoop, loop.String(), stamp(loop.since)
			return
		}
		if n := e.State.Node(s.task.GetNodeId()); s.state == serving && e.nodeHealth(n) == Unknown {
			v.Health, v.Reason = Unknown, "the state of node "+model.NodeName(n)+" is unknown"
		}
	}
}

// judgeShortfall sets the health of a service that lacks tasks.
func (e *evaluation) judgeShortfall(v *service) {
	worst, since := v.worstSlot()
	if worst == nil {
		worst = &slot{state: starting, reason: beingCreated}
		since = timeOf(v.record.GetMeta().GetUpdatedAt())
		for _, s := range v.slots { // a job starts its next task when one completes
			if s.state == completed {
				since = later(since, model.StatusTime(s.task))
			}
		}
	}
	v.Reason, v.ShortSince, v.down, v.obstacle = worst.reason, stamp(since), worst.down, worst.obstacle
	if held := waitsForStack(e.State, v.record); held != "" && worst.down == nil {
		v.Reason = held
	}
	once := model.IsJob(v.record.GetSpec()) || model.RestartCondition(v.record.GetSpec().GetTask()) == api.RestartPolicy_NONE
	switch loop := e.crashLoop(v.record, worst); {
	case worst.state == gaveUp && model.IsJob(v.record.GetSpec()):
		v.code = problemcode.JobFailed
	case worst.state == gaveUp:
		v.code = problemcode.GaveUp
	case e.runs(worst.task):
		v.code = problemcode.TasksNotReady
	case loop != nil:
		v.code, v.Reason, v.ShortSince = problemcode.CrashLoop, loop.String(), stamp(model.Earlier(since, loop.since))
	case worst.state == failing && (!v.updating() || worst.down != nil || worst.exited && v.GetRunning() == 0 || e.lasted(since, Grace)),
		v.GetRunning() == 0 && !model.IsJob(v.record.GetSpec()) && !worst.runsAgain() && e.lasted(since, Grace),
		worst.reason == beingCreated && e.lasted(since, stuckAfter):
		v.code = problemcode.TasksMissing
	default:
		v.Health = Changing
		return
	}
	switch {
	case worst.state == gaveUp && once && (model.IsJob(v.record.GetSpec()) || v.GetRunning() == 0):
		v.Health = Failed
	case v.GetRunning() == 0 && !model.IsJob(v.record.GetSpec()):
		v.Health = Down
	default:
		v.Health = Degraded
	}
}

// worstSlot returns a slot with the worst state and that state's most frequent reason, and the earliest time since
// which a slot has been unserved. It returns nil if the missing tasks have no slots yet.
func (v *service) worstSlot() (worst *slot, since time.Time) {
	frequency := map[string]int{}
	cause := func(s *slot) string { return lifecycle.WithoutLog(s.reason) }
	for _, s := range v.slots {
		if s.state < starting {
			continue
		}
		since = model.Earlier(since, s.since)
		frequency[cause(s)]++
		if worst == nil || s.state > worst.state || s.state == worst.state && frequency[cause(s)] > frequency[cause(worst)] {
			worst = s
		}
	}
	return worst, since
}

// counts describes a service's task counts, as a phrase to follow its name.
func (v *service) counts() string {
	if model.IsJob(v.record.GetSpec()) {
		return fmt.Sprintf("completed %d of %d tasks", v.GetCompleted(), v.total)
	}
	return fmt.Sprintf("runs %d of %d tasks", v.GetRunning(), v.GetDesired())
}

func (v *service) notes() []string {
	if v.runs != nil && v.total == 0 {
		return nil // package jobs describes a job between its runs
	}
	var list []string
	message := rollout.Status(v.rollout).GetMessage()
	if v.rollout.GetPaused() {
		list = append(list, message)
	} else if message != "" {
		list = append(list, fmt.Sprintf("update %s: %s", v.GetUpdateState(), message))
	}
	cause := strings.TrimPrefix(strings.TrimPrefix(v.update.text, rolledBackText), "the update is paused: ")
	if !strings.Contains(message, cause) {
		list = append(list, v.update.text)
	}
	switch {
	case v.GetReason() == "" || v.GetReason() == v.update.text:
	case model.IsJob(v.record.GetSpec()) && v.GetHealth() != Complete:
		list = append(list, v.counts()+": "+v.GetReason())
	case v.GetRunning() < v.GetDesired():
		list = append(list, fmt.Sprintf("%d of %d tasks run: %s", v.GetRunning(), v.GetDesired(), v.GetReason()))
	default:
		list = append(list, v.GetReason())
	}
	return list
}

func (v *service) problemType() Type {
	if v.GetHealth() == Degraded {
		return Type{v.code, Impaired, OfServices}
	}
	return Type{v.code, Outage, OfServices}
}

// groupServices returns one problem for each group of services that have the same problem type and key.
func groupServices(services []*service, key func(*service) string, text func(first *service, names []string) string) []*skepv1.Problem {
	var types []Type
	groups, byName := map[Type]*Groups{}, map[string]*service{}
	for _, v := range services {
		t := v.problemType()
		if groups[t] == nil {
			types, groups[t] = append(types, t), new(Groups)
		}
		groups[t].Add(key(v), v.GetName(), timeOf(v.GetShortSince()))
		byName[v.GetName()] = v
	}
	slices.SortStableFunc(types, func(a, b Type) int { return cmp.Compare(a.Severity, b.Severity) })
	var list []*skepv1.Problem
	for _, t := range types {
		list = append(list, groups[t].Problems(t, func(_ string, names []string) *skepv1.Problem {
			return &skepv1.Problem{Text: text(byName[names[0]], names), Command: "skep explain " + names[0]}
		})...)
	}
	return list
}

// serviceProblems reports the services that lack tasks or keep crashing, unless a lost node is the cause.
func serviceProblems(e *evaluation) []*skepv1.Problem {
	own := slices.DeleteFunc(slices.Clone(e.services), func(v *service) bool { return v.code == "" || v.down != nil })
	return groupServices(own, (*service).GetReason, func(v *service, names []string) string {
		if len(names) > 1 {
			return fmt.Sprintf("%s lack tasks: %s", subject("service", names), v.GetReason())
		}
		return fmt.Sprintf("service %s %s: %s", names[0], v.counts(), v.GetReason())
	})
}

// servicesHitBy returns the problems of the services that lack tasks because some nodes are down.
func (e *evaluation) servicesHitBy(down []*api.Node) []*skepv1.Problem {
	hit := slices.DeleteFunc(slices.Clone(e.services), func(v *service) bool { return v.code == "" || !slices.Contains(down, v.down) })
	return groupServices(hit, (*service).GetHealth, func(v *service, names []string) string {
		text := subject("service", names) + pick(len(names), " is ", " are ") + v.GetHealth()
		if len(names) > 1 {
			return text
		}
		if v.obstacle != "" {
			return fmt.Sprintf("%s (%s): %s", text, v.counts(), v.obstacle)
		}
		return fmt.Sprintf("%s (%s)", text, v.counts())
	})
}
