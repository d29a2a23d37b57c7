package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// portModeProblems reports the published ports whose mode has changed, while only tasks of the old mode run. A node
// cannot open a port in both modes, so the routing mesh does not wait for the update.
func portModeProblems(e *evaluation) []*skepv1.Problem {
	var groups Groups
	for _, v := range e.services {
		since := timeOf(v.rollout.GetStarted())
		if v.GetRunning() == 0 || since.IsZero() {
			continue
		}
		for _, p := range v.record.GetSpec().GetEndpoint().GetPorts() {
			served := slices.ContainsFunc(v.slots, func(s *slot) bool { return s.state == serving && !lostPort(s.task, p) })
			if !served && e.lasted(since, Grace) {
				groups.Add(fmt.Sprintf("no task serves port %s in its new mode %s", ports.Of(p), strings.ToLower(p.GetPublishMode().String())),
					v.GetName(), since)
			}
		}
	}
	return groups.Problems(Type{problemcode.PortWithoutTask, Outage, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: subject("service", names) + ": " + text + ". Complete the update, or roll it back", Command: "skep explain " + names[0],
		}
	})
}

// lostPort reports whether a task was created for another mode of a port, and cannot serve it in this one.
func lostPort(t *api.Task, p *api.PortConfig) bool {
	meshed := slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool { return model.Ingress(a.GetNetwork()) })
	if p.GetPublishedPort() == 0 || meshed && p.GetPublishMode() == api.PortConfig_INGRESS {
		return false
	}
	return slices.ContainsFunc(t.GetEndpoint().GetSpec().GetPorts(), func(own *api.PortConfig) bool {
		return ports.Of(own) == ports.Of(p) && own.GetPublishMode() != p.GetPublishMode()
	})
}
