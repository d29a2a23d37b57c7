package ui

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// State selects the color and the icon of a status. Its value is a CSS class, and no two begin with the same letter.
type State string

// The states, the worst first.
const (
	Down     State = "down"
	Warning  State = "warning"
	Unknown  State = "unknown"
	Changing State = "changing"
	OK       State = "ok"
	Idle     State = "idle"
)

// compareStates puts the worst first.
func compareStates(a, b State) int {
	order := []State{Down, Warning, Unknown, Changing, OK, Idle}
	return cmp.Compare(slices.Index(order, a), slices.Index(order, b))
}

// stateOf returns the state for a value of the health model.
func stateOf(h string) State {
	switch h {
	case health.Down, health.Failed:
		return Down
	case health.Degraded:
		return Warning
	case health.Changing:
		return Changing
	case health.Healthy:
		return OK
	case health.Idle, health.Complete:
		return Idle
	default:
		return Unknown
	}
}

// healthBadge shows a value of the health model.
func healthBadge(h string) span { return badge(stateOf(h), capitalized(cmp.Or(h, health.Unknown))) }

// severity returns the state of a problem.
func severity(s skepv1.Severity) State {
	if s == health.Outage {
		return Down
	}
	return Warning
}

// taskState returns the state of a task. The node is the task's, nil if it has left the swarm.
func taskState(t *api.Task, n *api.Node) State {
	switch state := t.GetStatus().GetState(); {
	case orch.Runs(t, n):
		return OK
	case state == api.TaskState_RUNNING || state == api.TaskState_ORPHANED:
		return Unknown // its node is unresponsive
	case state == api.TaskState_FAILED || state == api.TaskState_REJECTED:
		return Down
	case state > api.TaskState_RUNNING:
		return Idle
	case state >= api.TaskState_ASSIGNED:
		return Changing
	default:
		return Warning
	}
}

// wanted reports whether a task should exist: the tasks of jobs until they have ended.
func wanted(t *api.Task) bool {
	return t.GetDesiredState() <= api.TaskState_RUNNING || t.GetDesiredState() == api.TaskState_COMPLETE &&
		!model.Terminal(t.GetStatus().GetState())
}
