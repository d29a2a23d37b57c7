package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// portModeProblems reports the published ports whose mode has changed, while only tasks of the old mode run. A node
// cannot open a port in both modes, so the routing mesh does not wait for the update.
func portModeProblems(e *evaluation) []*skepv1.Problem {
	var groups Groups
	for _, v := range e.services {
		since := timeOf(v.rollout.GetStarted())
		if v.GetRunning() == 0 || since.IsZero() || !e.lasted(since, Grace) {
			continue
		}
		unserved := slices.Clone(v.record.GetSpec().GetEndpoint().GetPorts())
		for _, s := range v.slots {
			if s.state == serving && len(unserved) > 0 {
				unserved = lostPorts(s.task, unserved)
			}
		}
		for _, r := range portrange.Of(unserved, nil) {
			mode := strings.ToLower(r.First.GetPublishMode().String())
			groups.Add(fmt.Sprintf("no task serves port %s/%s in its new mode %s", r.Published(), r.Protocol(), mode), v.GetName(), since)
		}
	}
	return groups.Problems(Type{problemcode.PortWithoutTask, Outage, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: subject("service", names) + ": " + text + ". Complete the update, or roll it back", Command: "skep explain " + names[0],
		}
	})
}

// lostPorts reduces a list of ports to those that a task cannot serve, because it was created for their other mode.
func lostPorts(t *api.Task, list []*api.PortConfig) []*api.PortConfig {
	meshed := slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool { return model.Ingress(a.GetNetwork()) })
	modes := map[ports.Port]api.PortConfig_PublishMode{}
	for _, own := range t.GetEndpoint().GetSpec().GetPorts() {
		modes[ports.Of(own)] = own.GetPublishMode()
	}
	return slices.DeleteFunc(list, func(p *api.PortConfig) bool {
		mode, known := modes[ports.Of(p)]
		return !known || mode == p.GetPublishMode() || p.GetPublishedPort() == 0 || meshed && p.GetPublishMode() == api.PortConfig_INGRESS
	})
}
