package health

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/alloc"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// subnetProblems reports overlay networks that overlap a node's LAN and so hide it from the node's tasks.
func subnetProblems(e *evaluation) []*skepv1.Problem {
	var nodes Groups
	overlapping := map[string]map[string]string{} // cached by label value, which most nodes share
	for n := range e.State.Nodes() {
		label := n.GetDescription().GetEngine().GetLabels()[netspec.SubnetsLabel]
		if overlapping[label] == nil {
			overlapping[label] = e.overlapping(alloc.LANs(n))
		}
		if len(overlapping[label]) == 0 {
			continue
		}
		var texts []string
		for t := range e.State.TasksByNode(n.GetId()) {
			for _, a := range t.GetNetworks() {
				if text := overlapping[label][a.GetNetwork().GetId()]; text != "" && t.GetStatus().GetState() == api.TaskState_RUNNING &&
					!slices.Contains(texts, text) {
					texts = append(texts, text)
					nodes.Add(text, model.NodeName(n), time.Time{})
				}
			}
		}
	}
	return nodes.Problems(Type{problemcode.SubnetOverlap, Soon, OfNodes}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: fmt.Sprintf("%s of %s, so its tasks there cannot reach the hosts at these addresses: "+
			"recreate the network with another --subnet", text, subject("node", names))}
	})
}

// overlapping describes the overlay networks that overlap any of subnets, by network ID.
func (e *evaluation) overlapping(subnets []netip.Prefix) map[string]string {
	out := map[string]string{}
	for n := range e.State.Networks() {
		for _, c := range n.GetIpam().GetConfigs() {
			p, _ := netip.ParsePrefix(c.GetSubnet()) // an invalid one overlaps nothing
			if i := slices.IndexFunc(subnets, p.Overlaps); i >= 0 && model.Overlay(n) {
				out[n.GetId()] = fmt.Sprintf("network %s (%s) overlaps the subnet %s", model.NameOf(n), p, subnets[i])
			}
		}
	}
	return out
}
