package model

import (
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// Terminal reports whether a task in this state will never run again.
func Terminal(s api.TaskState) bool { return s > api.TaskState_RUNNING }

// RestartCondition returns the condition under which a task with this spec is replaced after it has ended.
func RestartCondition(t *api.TaskSpec) api.RestartPolicy_RestartCondition {
	if t.GetRestart() == nil {
		return DefaultRestartCondition
	}
	return t.GetRestart().GetCondition()
}

// Finished reports whether a task has completed, and its restart policy asks for only one successful run.
func Finished(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_COMPLETE && RestartCondition(t.GetSpec()) != api.RestartPolicy_ANY
}

// PeriodicDelay is the minimum restart delay at which a task that exits with 0 is considered periodic.
const PeriodicDelay = time.Minute

// RestartsAfterSuccess reports whether a task has completed, and is replaced at once, as if it had crashed.
func RestartsAfterSuccess(t *api.Task) bool {
	periodic := t.GetSpec().GetRestart().GetDelay().AsDuration() >= PeriodicDelay
	return t.GetStatus().GetState() == api.TaskState_COMPLETE && t.GetJobIteration() == nil && !Finished(t) && !periodic
}

// runOnceAdvice names the line of a compose file that keeps a completed task from being restarted. Docker Compose needs
// no such line.
func runOnceAdvice(t *api.Task) string {
	if !RestartsAfterSuccess(t) || stackname.FromLabel(t.GetServiceAnnotations()) == "" {
		return ""
	}
	line := `restart: "no"`
	if t.GetSpec().GetRestart() != nil { // the file may have this key, which overrides the other
		line = "deploy: {restart_policy: {condition: none}}"
	}
	return " and is restarted: if it should run only once, add `" + line + "` to its service"
}

// EndOf describes how a task ended.
func EndOf(t *api.Task) string {
	switch state := t.GetStatus().GetState(); {
	case t.GetStatus().GetErr() != "":
		return t.GetStatus().GetErr()
	case state == api.TaskState_COMPLETE:
		return "the task exited with code 0" + runOnceAdvice(t)
	case state == api.TaskState_FAILED, state == api.TaskState_REJECTED:
		return "the task failed"
	default:
		return "the task was stopped"
	}
}

// HoldsResources reports whether a task occupies resources of its node.
func HoldsResources(t *api.Task) bool {
	state := t.GetStatus().GetState()
	return t.GetNodeId() != "" && state >= api.TaskState_ASSIGNED && !Terminal(state)
}

// StateName returns the name of a task state as Docker's API spells it: "running".
func StateName(s api.TaskState) string { return strings.ToLower(s.String()) }

// StatusTime returns when a task got its observed state: by the clock of the leader that stored
// the status if that is known, else by its node's, else when the task was made.
func StatusTime(t *api.Task) time.Time {
	switch status := t.GetStatus(); {
	case status.GetAppliedAt() != nil:
		return status.GetAppliedAt().AsTime()
	case status.GetTimestamp() != nil:
		return status.GetTimestamp().AsTime()
	case t.GetMeta().GetCreatedAt() != nil:
		return t.GetMeta().GetCreatedAt().AsTime()
	default:
		return time.Time{}
	}
}

// Actor is a component that may move a task from state to state.
type Actor int

// The actors.
const (
	Orchestrator Actor = iota
	Allocator
	Scheduler
	Agent
	Enforcer
	Dispatcher
)

// Transition is one allowed move of a task's observed state.
type Transition struct {
	From, To api.TaskState
	By       Actor
}

// Transitions returns the table of all allowed moves of the observed state. The
// observed state never decreases. Forward moves by the agent may skip states: a
// leader sees only what was committed.
func Transitions() []Transition {
	const (
		created   = api.TaskState_NEW
		pending   = api.TaskState_PENDING
		assigned  = api.TaskState_ASSIGNED
		running   = api.TaskState_RUNNING
		shutdown  = api.TaskState_SHUTDOWN
		failed    = api.TaskState_FAILED
		rejected  = api.TaskState_REJECTED
		orphaned  = api.TaskState_ORPHANED
		completed = api.TaskState_COMPLETE
	)
	table := []Transition{
		{created, pending, Allocator},
		{pending, assigned, Scheduler},
		{pending, shutdown, Scheduler},
	}
	live := []api.TaskState{
		assigned, api.TaskState_ACCEPTED, api.TaskState_PREPARING, api.TaskState_READY,
		api.TaskState_STARTING, running,
	}
	for i, from := range live {
		for _, to := range live[i+1:] {
			table = append(table, Transition{from, to, Agent})
		}
		for _, to := range []api.TaskState{completed, shutdown, failed, rejected} {
			table = append(table, Transition{from, to, Agent})
		}
		table = append(table, Transition{from, rejected, Enforcer}, Transition{from, orphaned, Dispatcher})
	}
	return table
}

// Started reports whether a task has started on its node, and may have left data there.
func Started(t *api.Task) bool {
	state := t.GetStatus().GetState()
	return t.GetNodeId() != "" && state >= api.TaskState_STARTING && state != api.TaskState_REJECTED
}

// NoSuitableNode begins the error of a task that the scheduler cannot place. The reasons follow in parentheses.
const NoSuitableNode = "no suitable node"
