package load

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

// IsDeployment reports whether an event gave a service a new spec.
func IsDeployment(e *skepv1.Event) bool {
	return slices.Contains([]string{"service-created", "service-updated", "update-rolled-back"}, e.GetType())
}

// explainsUsage reports whether an event can be the cause or the result of a change in usage.
func explainsUsage(e *skepv1.Event) bool {
	return IsDeployment(e) || slices.Contains([]string{
		"service-scaled", "service-removed", "task-failed", "node-down", "node-back", "node-crashed",
	}, e.GetType())
}

// events returns the events in the period that concern the selected services and nodes, the oldest first. The history
// of one node has only those of the services that ran there.
func (m *merger) events(ofOneNode bool) []*skepv1.Event {
	h, ran := m.history, map[string]bool{}
	for _, r := range h.GetReplicas() {
		ran[r.GetService()] = true
	}
	isSelected := func(e *skepv1.Event) bool {
		switch {
		case ofOneNode && e.GetNode() != "" && e.GetNode() != h.GetNodes()[0].GetName():
			return false
		case e.GetService() == "":
			return true
		case ofOneNode && e.GetNode() == "" && !ran[e.GetService()]:
			return false
		default:
			return !m.nodesOnly && m.selects(e.GetService(), e.GetStack())
		}
	}
	end := usagehistory.StepTime(h, int(h.GetSteps()))
	events := slices.DeleteFunc(timeline.List(m.state, timeline.Query{Since: h.GetStart().AsTime()}), func(e *skepv1.Event) bool {
		// A repeated event has only the time of its last occurrence.
		mayHaveBegun := e.GetTime().AsTime().Add(-time.Duration(max(e.GetCount(), 1)-1) * timeline.RepeatWindow)
		return !explainsUsage(e) || !isSelected(e) || !mayHaveBegun.Before(end)
	})
	slices.Reverse(events)
	return events
}
