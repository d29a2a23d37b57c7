package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/core/access/users"
)

func TestEventsOfExecsHideCommands(t *testing.T) {
	for _, c := range []struct {
		role         users.Role
		action, want events.Action
	}{
		{users.Operator, "exec_start: login -p x", "exec_start: login -p x"},
		{users.Viewer, "exec_start: login -p x", "exec_start: (hidden)"},
		{users.Viewer, "health_status: healthy", "health_status: healthy"},
	} {
		if got, isVisible := eventFor(c.role, events.Message{Type: events.ContainerEventType, Action: c.action}); got.Action != c.want || !isVisible {
			t.Errorf("a %s gets %q for %q: %t", c.role, got.Action, c.action, isVisible)
		}
	}
}
