package claims

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/constraint"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/ports"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
)

// Rivals returns the claims of other tenants, and of daemons, that need the same port on a node.
func (t *Table) Rivals(c Claim) []Claim {
	if c.Kind != Port {
		return nil
	}
	if t.ports == nil {
		t.readPorts()
	}
	return slices.DeleteFunc(slices.Clone(t.ports[c.Name]), func(o Claim) bool {
		return o.Holder != nil && t.tenant(o) == t.tenant(c) || !c.mayOverlap(o)
	})
}

// overlaps reports whether two claims of a port have a node in common.
func (c Claim) overlaps(o Claim) bool {
	return !c.unplaced && !o.unplaced && c.mayOverlap(o)
}

// mayOverlap is overlaps, but assumes that a service for which there is no node yet may get any.
func (c Claim) mayOverlap(o Claim) bool {
	return c.nodes == nil || o.nodes == nil || slices.ContainsFunc(c.nodes, func(id string) bool { return slices.Contains(o.nodes, id) })
}

func (t *Table) readPorts() {
	t.ports = map[string][]Claim{}
	add := func(list ...Claim) {
		for _, c := range list {
			if c.Kind == Port {
				t.ports[c.Name] = append(t.ports[c.Name], c)
			}
		}
	}
	for service := range t.s.Services() {
		add(slices.Concat(t.specPorts(service, service.GetSpec()), t.specPorts(service, rollbackTarget(t.s, service)), t.usedPorts(service))...)
	}
	for n := range t.s.Networks() {
		add(networkClaims(n)...)
	}
	for n := range t.s.Nodes() {
		for text := range strings.SplitSeq(n.GetDescription().GetEngine().GetLabels()[ports.DaemonLabel], ",") {
			if port, ok := ports.Parse(text, api.PortConfig_TCP); ok {
				add(Claim{Kind: Port, Name: port.String(), nodes: []string{n.GetId()}})
			}
		}
	}
}

// rollbackTarget returns the spec with ports that a service may return to without a user's request, or nil. After a failed
// update that is still the previous spec, because the next update keeps it.
func rollbackTarget(s *store.Snapshot, service *api.Service) *api.ServiceSpec {
	if len(service.GetPreviousSpec().GetEndpoint().GetPorts()) == 0 {
		return nil
	}
	if r := rollout.CurrentOf(s, service); rollout.Finished(r) && (r.GetStable() || rollout.Reverts(r)) {
		return nil
	}
	return service.GetPreviousSpec()
}

// specPorts returns the ports that a spec of a service requests. One in host mode is claimed on all nodes that its
// constraints allow, whether or not they are available.
func (t *Table) specPorts(service *api.Service, spec *api.ServiceSpec) (list []Claim) {
	for _, p := range spec.GetEndpoint().GetPorts() {
		if p.GetPublishedPort() == 0 {
			continue
		}
		c := Claim{Kind: Port, Name: ports.Of(p).String(), Holder: service}
		if c.HostMode = p.GetPublishMode() == api.PortConfig_HOST; c.HostMode {
			constraints, _ := teams.Constraints(t.s, spec) // they are valid
			for n := range t.s.Nodes() {
				if constraint.MatchAll(constraints, n) {
					c.nodes = append(c.nodes, n.GetId())
				}
			}
			c.unplaced = c.nodes == nil
		}
		list = append(list, c)
	}
	return list
}

// usedPorts returns the ports that were assigned to a service, and those that its tasks were created for. A Docker Engine
// routes an ingress port to such a task also after the service has given it up.
func (t *Table) usedPorts(service *api.Service) (list []Claim) {
	for _, p := range service.GetEndpoint().GetPorts() {
		if p.GetPublishedPort() != 0 && p.GetPublishMode() == api.PortConfig_INGRESS {
			list = append(list, Claim{Kind: Port, Name: ports.Of(p).String(), Holder: service})
		}
	}
	ingress := map[string]bool{}
	for task := range t.s.TasksByService(service.GetId()) {
		if task.GetDesiredState() > api.TaskState_COMPLETE || model.Terminal(task.GetStatus().GetState()) {
			continue
		}
		for _, p := range task.GetEndpoint().GetSpec().GetPorts() {
			switch c := (Claim{Kind: Port, Name: ports.Of(p).String(), Holder: service}); {
			case p.GetPublishedPort() == 0:
			case p.GetPublishMode() == api.PortConfig_HOST && task.GetNodeId() != "":
				c.nodes = []string{task.GetNodeId()}
				list = append(list, c)
			case p.GetPublishMode() == api.PortConfig_INGRESS && !ingress[c.Name]:
				ingress[c.Name], list = true, append(list, c)
			}
		}
	}
	return list
}
