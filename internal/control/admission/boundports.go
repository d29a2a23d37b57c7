package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
)

// checkBoundPorts rejects a change that binds ports to addresses where that would not work. A stored binding does not
// block other changes, since it is never sent to a node that cannot apply it. old is nil for a new service.
func checkBoundPorts(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	spec := service.GetSpec()
	name := spec.GetAnnotations().GetName()
	bound, _ := ports.ReadBindings(spec.GetAnnotations().GetLabels()) // checkLabels refuses a new bad value
	if len(bound) == 0 || restores(ctx) {
		return nil
	}
	before, _ := ports.ReadBindings(old.GetSpec().GetAnnotations().GetLabels())
	stored := before.Unpublished(old.GetSpec())
	for _, port := range bound.Unpublished(spec) {
		if !slices.Contains(stored, port) {
			return model.Invalidf("service %s: label %s names the port %s, which the service does not publish: name a published port, "+
				"or remove it from the label",
				name, netspec.PublishAddressLabel, port)
		}
	}
	wasBound := map[ports.Port]api.PortConfig_PublishMode{}
	for _, c := range old.GetSpec().GetEndpoint().GetPorts() {
		if before[ports.Of(c)] != nil {
			wasBound[ports.Of(c)] = c.GetPublishMode()
		}
	}
	for _, c := range spec.GetEndpoint().GetPorts() {
		if mode, was := wasBound[ports.Of(c)]; bound[ports.Of(c)] == nil || was && mode == c.GetPublishMode() {
			continue
		}
		if why := cannotBind(s, c.GetPublishMode()); why != "" {
			return model.Errorf(model.Precondition, "service %s: port %s cannot be bound to an address: %s", name, ports.Of(c), why)
		}
	}
	return nil
}

// cannotBind explains why the swarm cannot bind ports of a mode to addresses, and what to do; it returns "" if it
// can. In host mode the scheduler skips the nodes that cannot.
func cannotBind(s *store.Snapshot, mode api.PortConfig_PublishMode) string {
	if mode == api.PortConfig_HOST {
		return ""
	}
	for n := range s.Nodes() {
		switch d := n.GetDescription(); {
		case d.GetEngine() == nil || feature.Supported(d) || n.GetStatus().GetState() == api.NodeStatus_DOWN:
		case model.Foreign(d):
			return "node " + d.GetHostname() + " runs Docker Engine, which cannot do that: publish the port in host mode, or remove the node"
		default:
			return feature.Lacks(n).Error() + ", or publish the port in host mode"
		}
	}
	return ""
}
