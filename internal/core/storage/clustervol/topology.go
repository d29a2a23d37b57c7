package clustervol

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// driverOn returns what a driver has reported about a node, or nil if the node cannot mount its volumes. Docker
// Engines cannot: they hold no leases.
func driverOn(n *api.Node, driver string) *api.NodeCSIInfo {
	if model.Foreign(n.GetDescription()) {
		return nil
	}
	for _, info := range n.GetDescription().GetCsiInfo() {
		if SameDriver(info.GetPluginName(), driver) {
			return info
		}
	}
	return nil
}

// within reports whether a node has all segments of one of the topologies. An empty list includes every node.
func within(node *api.NodeCSIInfo, topologies []*api.Topology) bool {
	return len(topologies) == 0 || slices.ContainsFunc(topologies, func(t *api.Topology) bool {
		for key, value := range t.GetSegments() {
			if segment(node.GetAccessibleTopology(), key) != value {
				return false
			}
		}
		return true
	})
}

// segment returns the value of a key, which CSI compares without regard to case.
func segment(t *api.Topology, key string) string {
	for k, value := range t.GetSegments() {
		if strings.EqualFold(k, key) {
			return value
		}
	}
	return ""
}

// Controller returns the node whose controller the leader calls about a volume, or nil if no ready node runs one. It
// prefers a node within the volume's topology, because a driver for local disks knows only those of its own node.
func Controller(nodes iter.Seq[*api.Node], v *api.Volume) *api.Node {
	runs := func(p *api.PluginDescription) bool {
		return p.GetType() == volumespec.CSIControllerPlugin && SameDriver(p.GetName(), Driver(v))
	}
	wanted := v.GetSpec().GetAccessibilityRequirements()
	rank := func(n *api.Node) (rank int) {
		for _, list := range [][]*api.Topology{v.GetVolumeInfo().GetAccessibleTopology(), wanted.GetRequisite(), wanted.GetPreferred()} {
			rank *= 2
			if !within(driverOn(n, Driver(v)), list) {
				rank++
			}
		}
		return rank
	}
	var best *api.Node
	for n := range nodes {
		runsPlugin := n.GetStatus().GetState() == api.NodeStatus_READY && slices.ContainsFunc(n.GetDescription().GetEngine().GetPlugins(), runs)
		if runsPlugin && (best == nil || cmp.Or(cmp.Compare(rank(n), rank(best)), cmp.Compare(n.GetId(), best.GetId())) < 0) {
			best = n
		}
	}
	return best
}

// Placed returns a volume with the topology that its creation asks for, so that the driver does not choose a place that
// no node can reach. Without the user's wishes, it requires the topologies of the nodes that run the driver. Unless the
// user prefers others, it prefers those of the nodes that can take tasks, and first that of the controller's node.
func Placed(v *api.Volume, nodes iter.Seq[*api.Node], controller *api.Node) *api.Volume {
	wanted := v.GetSpec().GetAccessibilityRequirements()
	if note(v, storageNameKey) == "" || len(wanted.GetPreferred()) > 0 { // the first: an earlier version may have created it
		return v
	}
	placed := &api.TopologyRequirement{Requisite: wanted.GetRequisite()}
	for _, n := range slices.AppendSeq([]*api.Node{controller}, nodes) {
		info := driverOn(n, Driver(v))
		if len(info.GetAccessibleTopology().GetSegments()) == 0 {
			continue
		}
		if len(wanted.GetRequisite()) == 0 {
			placed.Requisite = withTopology(placed.GetRequisite(), info.GetAccessibleTopology())
		}
		i := slices.IndexFunc(placed.GetRequisite(), func(t *api.Topology) bool { return within(info, []*api.Topology{t}) })
		if i >= 0 && n.GetStatus().GetState() == api.NodeStatus_READY && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE {
			placed.Preferred = withTopology(placed.GetPreferred(), placed.GetRequisite()[i])
		}
	}
	v = model.Clone(v)
	v.Spec.AccessibilityRequirements = placed
	return v
}

// withTopology appends a topology to a list that lacks it.
func withTopology(list []*api.Topology, t *api.Topology) []*api.Topology {
	if slices.ContainsFunc(list, func(o *api.Topology) bool { return maps.Equal(o.GetSegments(), t.GetSegments()) }) {
		return list
	}
	return append(list, t)
}
