package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// moveGrace is how long a move may wait, or a task be misplaced, before that is a problem.
const moveGrace = time.Minute

// moveProblems reports the tasks that should leave their nodes and cannot.
func moveProblems(e *evaluation) []*skepv1.Problem {
	var blocked, misplaced Groups
	rules := affinity.Of(e.State)
	for _, v := range e.services {
		for _, s := range v.slots {
			if why, since := e.blockedMove(v.record, s); why != "" && e.lasted(since, moveGrace) {
				blocked.Add(why, v.GetName(), since)
			}
		}
		for _, found := range rebalance.Violations(e.State, rules, v.record) {
			// The violation began with the last change of the service or of a partner's tasks.
			if since := e.lastPlacement(v.record, rules); workload.MoveTo(found.Task) == "" && e.lasted(since, moveGrace) {
				misplaced.Add(fmt.Sprintf("a task %s, and does not move, because %s", found.Text, cmp.Or(found.Fixed, "no other node accepts it")),
					v.GetName(), since)
			}
		}
	}
	describe := func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
	}
	return slices.Concat(blocked.Problems(Type{problemcode.MoveBlocked, Impaired, OfServices}, describe),
		misplaced.Problems(Type{problemcode.AffinityViolated, Impaired, OfServices}, describe))
}

// blockedMove returns why the task that serves a slot cannot move, and since when; "" if it is not blocked.
func (e *evaluation) blockedMove(v *api.Service, s *slot) (why string, since time.Time) {
	if len(s.tasks) < 2 { // a move has a replacement
		return "", time.Time{}
	}
	from := s.last(func(t *api.Task) bool {
		return wanted(t) && !ended(t) && (workload.MoveTo(t) != "" || orch.MustLeave(e.State.Node(t.GetNodeId()), v, t))
	})
	if from == nil {
		return "", time.Time{}
	}
	for _, t := range s.tasks {
		if workload.Moves(t) != from.GetId() {
			continue
		}
		since = model.Earlier(since, created(t))
		switch status := t.GetStatus(); {
		case status.GetErr() != "":
			why = e.errorOf(t)
		case status.GetState() == api.TaskState_READY && t.GetDesiredState() == api.TaskState_READY:
			why = "the label " + workload.MinReadyLabel + " keeps it running"
		case status.GetState() == api.TaskState_RUNNING:
			why = ""
		}
		if workload.MoveFailed(t) != "" { // the history may be too short to show how long this has gone on
			since = model.Earlier(since, timeOf(e.State.Node(from.GetNodeId()).GetMeta().GetUpdatedAt()))
		}
	}
	if why == "" || model.IsJob(v.GetSpec()) {
		return "", time.Time{}
	}
	return "a task cannot leave node " + model.NodeName(e.State.Node(from.GetNodeId())) + ": " + why, since
}

// lastPlacement returns when a service last changed, or a task of one of its partners was last created.
func (e *evaluation) lastPlacement(v *api.Service, rules affinity.Rules) time.Time {
	last := timeOf(v.GetMeta().GetUpdatedAt())
	for _, p := range slices.Concat(rules[v.GetId()].With, rules[v.GetId()].Apart) {
		if p.ID == "" {
			continue
		}
		for t := range e.State.TasksByService(p.ID) {
			last = later(last, created(t))
		}
	}
	return last
}

// stackRollbackProblems reports the stacks that were to follow a failed service back, and could not.
func stackRollbackProblems(e *evaluation) []*skepv1.Problem {
	var groups Groups
	for _, v := range e.services {
		if !rollout.RolledBack(v.rollout) {
			continue
		}
		if stack, why := history.FailedRollback(e.State, v.record); why != "" {
			groups.Add(fmt.Sprintf("was rolled back, but the rest of stack %s was not: %s; deploy again, or run `skep rollback %[1]s`", stack, why),
				v.GetName(), time.Time{})
		}
	}
	return groups.Problems(Type{problemcode.StackRollbackFailed, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + " " + text, Command: "skep history " + names[0]}
	})
}
