// Package lifecycle is the state machine of a task on its node. It decides the next action from the desired and
// observed states, and maps a container's exit to a task status.
//
// The package is pure; worker/agent executes the actions.
package lifecycle

import (
	"fmt"

	"github.com/skep-dev/skep/api"
)

// Action is what a node does next with a task.
type Action int

// The actions.
const (
	// Rest does nothing until the desired state changes.
	Rest Action = iota
	// Accept acknowledges the task.
	Accept
	// BeginPrepare moves the task to PREPARING.
	BeginPrepare
	// Prepare pulls the image and creates the container.
	Prepare
	// BeginStart moves the task to STARTING.
	BeginStart
	// Start starts the container and waits until it is up, and healthy if it has a health check.
	Start
	// Observe waits for the container to exit.
	Observe
	// Stop stops the container.
	Stop
)

// Next returns the next action for a task with the given desired and observed states.
func Next(desired, state api.TaskState) Action {
	if desired >= api.TaskState_SHUTDOWN {
		if state >= api.TaskState_COMPLETE {
			return Rest
		}
		return Stop
	}
	switch state {
	case api.TaskState_NEW, api.TaskState_PENDING, api.TaskState_ASSIGNED:
		return Accept
	case api.TaskState_ACCEPTED:
		return BeginPrepare
	case api.TaskState_PREPARING:
		return Prepare
	case api.TaskState_READY:
		if desired < api.TaskState_RUNNING {
			return Rest
		}
		return BeginStart
	case api.TaskState_STARTING:
		return Start
	case api.TaskState_RUNNING:
		return Observe
	case api.TaskState_COMPLETE, api.TaskState_SHUTDOWN, api.TaskState_FAILED,
		api.TaskState_REJECTED, api.TaskState_REMOVE, api.TaskState_ORPHANED:
		return Rest
	default:
		return Rest
	}
}

// Message returns the status message of a task that enters a state.
func Message(state api.TaskState) string {
	switch state {
	case api.TaskState_ACCEPTED:
		return "accepted"
	case api.TaskState_PREPARING:
		return "preparing"
	case api.TaskState_READY:
		return "prepared"
	case api.TaskState_STARTING:
		return "starting"
	case api.TaskState_RUNNING:
		return "started"
	case api.TaskState_COMPLETE, api.TaskState_FAILED:
		return "finished"
	case api.TaskState_SHUTDOWN:
		return "shutdown"
	default:
		return ""
	}
}

// Failed returns the terminal state of a task whose action in the given state failed permanently.
func Failed(state api.TaskState) api.TaskState {
	if state < api.TaskState_STARTING {
		return api.TaskState_REJECTED
	}
	return api.TaskState_FAILED
}

// Ended returns the state and error text of a task whose container exited by itself.
func Ended(exitCode int, unhealthy bool) (api.TaskState, string) {
	switch {
	case unhealthy && exitCode == 0: // Docker reports no error
		return api.TaskState_FAILED, "task: stopped with exit code 0: dockerexec: unhealthy container"
	case unhealthy:
		return api.TaskState_FAILED, fmt.Sprintf("task: non-zero exit (%d): dockerexec: unhealthy container", exitCode)
	case exitCode != 0:
		return api.TaskState_FAILED, fmt.Sprintf("task: non-zero exit (%d)", exitCode)
	default:
		return api.TaskState_COMPLETE, ""
	}
}

// Replaces reports whether an update to a known task must be applied. The desired state never decreases, so an update
// with a lower one is ignored.
func Replaces(known, update *api.Task) bool {
	return update.GetDesiredState() >= known.GetDesiredState()
}
