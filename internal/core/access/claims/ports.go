package claims

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/rollout"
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
		add(slices.Concat(t.specPorts(service, service.GetSpec()), t.specPorts(service, rollbackTarget(t.s, service)), assignedPorts(service))...)
	}
	add(t.taskPorts()...)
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

// rollbackTarget returns the spec that a service may return to without a user's request, or nil. After a failed
// update that is still the previous spec, because the next update keeps it.
func rollbackTarget(s *store.Snapshot, service *api.Service) *api.ServiceSpec {
	previous := service.GetPreviousSpec()
	shared := func(a *api.NetworkAttachmentConfig) bool { return netspec.Shared(s.Network(a.GetTarget())) }
	if len(previous.GetEndpoint().GetPorts()) == 0 && !slices.ContainsFunc(model.NetworksOf(previous), shared) { // it claims nothing
		return nil
	}
	if r := rollout.CurrentOf(s, service); rollout.Finished(r) && (r.GetStable() || rollout.Reverts(r)) {
		return nil
	}
	return previous
}

// specPorts returns the ports that a spec of a service requests. One in host mode is claimed on all nodes that its
// constraints allow, whether or not they are available.
func (t *Table) specPorts(service *api.Service, spec *api.ServiceSpec) (list []Claim) {
	for _, p := range spec.GetEndpoint().GetPorts() {
		if p.GetPublishedPort() == 0 {
			continue
		}
		c := Claim{Kind: Port, Name: ports.Of(p).String(), Holder: service}
		c.HostMode = p.GetPublishMode() == api.PortConfig_HOST
		if c.HostMode {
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

// assignedPorts returns the ingress ports that were assigned to a service.
func assignedPorts(service *api.Service) (list []Claim) {
	for _, p := range service.GetEndpoint().GetPorts() {
		if p.GetPublishedPort() != 0 && p.GetPublishMode() == api.PortConfig_INGRESS {
			list = append(list, Claim{Kind: Port, Name: ports.Of(p).String(), Holder: service})
		}
	}
	return list
}

// taskPorts returns the ports at which tasks can answer, even if their service has given them up or was removed. A task
// has a host port until it has stopped, and a Docker Engine routes an ingress port to it until it is told to stop.
func (t *Table) taskPorts() (list []Claim) {
	type key struct{ serviceID, port string }
	ingress := map[key]bool{}
	for task := range t.s.Tasks() {
		published := task.GetEndpoint().GetSpec().GetPorts()
		if len(published) == 0 || model.Terminal(task.GetStatus().GetState()) {
			continue
		}
		holder := &api.Service{Id: task.GetServiceId(), Spec: &api.ServiceSpec{Annotations: task.GetServiceAnnotations()}}
		for _, p := range published {
			c := Claim{Kind: Port, Name: ports.Of(p).String(), Holder: holder}
			switch k := (key{holder.GetId(), c.Name}); {
			case p.GetPublishedPort() == 0:
			case p.GetPublishMode() == api.PortConfig_HOST && task.GetNodeId() != "":
				c.nodes, c.Stopping = []string{task.GetNodeId()}, task.GetDesiredState() > api.TaskState_COMPLETE
				list = append(list, c)
			case p.GetPublishMode() == api.PortConfig_INGRESS && task.GetDesiredState() <= api.TaskState_COMPLETE && !ingress[k]:
				ingress[k], list = true, append(list, c)
			}
		}
	}
	return list
}
