package sched

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// Close sets the IDs of the closed networks and the egress rules. The copies of networks in tasks cannot be used for
// this, because they date from address allocation. Pending tasks are retried if anything changed.
func (s *State) Close(networks []string, egress netpolicy.Rules) {
	if slices.Equal(s.closed, networks) && s.egress.Equal(egress) {
		return
	}
	s.closed, s.egress = slices.Clone(networks), egress
	s.tryAll()
}

// policies rejects nodes that would not enforce a task's closed networks or egress restrictions.
func (s *State) policies(t *api.Task) filter {
	what := ""
	for _, a := range t.GetNetworks() {
		if slices.Contains(s.closed, a.GetNetwork().GetId()) {
			what = "network " + a.GetNetwork().GetSpec().GetAnnotations().GetName() + " is closed"
			break
		}
	}
	if what == "" && !s.egress.EgressOf(t.GetServiceAnnotations()).Unrestricted() {
		what = "egress is restricted"
	}
	if what == "" {
		return filter{}
	}
	what = strings.ReplaceAll(what, "%", "%%")
	return filter{"Policy", plural(what + ", and Docker Engine enforces no policies on %s"), func(n *node) bool {
		return netspec.EnforcesPolicies(n.GetDescription())
	}}
}
