package sched

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/portrange"
)

// Shortage is a resource of which a task requests more than a node has free.
type Shortage struct {
	Node string // its id
	// What is "memory" in bytes, "cpu" in nano-CPUs, a generic resource kind, or a port, which counts as one unit.
	What         string
	Wanted, Free int64
}

// shortages returns the amounts behind a filter's rejection of a node. Most filters have none.
func (n *node) shortages(filter string, t *api.Task) []Shortage {
	var list []Shortage
	add := func(what string, wanted, free int64) {
		if wanted > free && wanted > 0 {
			list = append(list, Shortage{n.GetId(), what, wanted, max(free, 0)})
		}
	}
	switch filter {
	case resourceFilter:
		want := t.GetSpec().GetResources().GetReservations()
		add("cpu", want.GetNanoCpus(), n.cpu)
		add("memory", want.GetMemoryBytes(), n.memory)
		for _, k := range amounts(want.GetGeneric()) {
			add(k.kind, k.value, n.generic[k.kind].free())
		}
	case portFilter:
		taken := slices.DeleteFunc(slices.Clone(t.GetEndpoint().GetPorts()), func(p *api.PortConfig) bool {
			return p.GetPublishMode() != api.PortConfig_HOST || n.ports[hostPort{p.GetProtocol(), p.GetPublishedPort()}] == 0
		})
		for _, r := range portrange.Of(taken, nil) {
			add("port "+r.Published()+"/"+r.Protocol(), 1, 0)
		}
	}
	return list
}
