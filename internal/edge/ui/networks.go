package ui

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// failedProbe is a path from a node to another that loses probes.
type failedProbe struct {
	from string
	*skepv1.PathFault
}

func networksPage(v *view) []section {
	services, nodes := map[string][]string{}, map[string][]string{}
	for s := range v.s.Services() {
		for _, a := range model.NetworksOf(s.GetSpec()) {
			services[a.GetTarget()] = append(services[a.GetTarget()], model.NameOf(s))
		}
		for _, vip := range s.GetEndpoint().GetVirtualIps() { // which include the ingress network
			services[vip.GetNetworkId()] = append(services[vip.GetNetworkId()], model.NameOf(s))
		}
	}
	for t := range v.s.Tasks() {
		for _, a := range t.GetNetworks() {
			if id := a.GetNetwork().GetId(); wanted(t) && t.GetNodeId() != "" {
				nodes[id] = append(nodes[id], t.GetNodeId())
			}
		}
	}
	probes := v.failedProbes()
	list, pager := paged(v, "page", slices.SortedFunc(v.s.Networks(), byName))
	t := table{
		Columns: []column{{"Name", names}, {"Probes", status}, {Name: "Driver"}, {"Subnets", names}, {Name: "Encryption"}, {"Services", prosaic}},
		Empty:   nothing("No networks", ""), Pager: pager,
	}
	for _, n := range list {
		name := cell{text(model.NameOf(n))}
		if netspec.Closed(n) {
			name = append(name, text(" "), tag("closed"))
		}
		if n.GetSpec().GetInternal() {
			name = append(name, text(" "), tag("internal"))
		}
		var subnets []span
		for _, c := range n.GetIpam().GetConfigs() {
			subnets = append(subnets, code(c.GetSubnet()))
		}
		encryption := dim("None")
		if method, _ := netspec.Encryption(n); netspec.Encrypted(n) {
			encryption = text(cmp.Or(method, "encrypted"))
		}
		driver := cmp.Or(n.GetDriverState().GetName(), n.GetSpec().GetDriverConfig().GetName(), "overlay")
		t.add(model.NameOf(n), name, cell{v.probeBadge(n, driver, sortedSet(nodes[n.GetId()]), probes)}, cell{text(driver)}, stacked(subnets),
			cell{encryption}, linksTo("service", sortedSet(services[n.GetId()])))
	}
	return []section{
		{ID: "actions", Plain: true, Blocks: []block{toolbar{v.button("netcheck")}.block("network-actions")}},
		card("networks-card", "", t.block("networks")), v.probesCard(probes),
	}
}

// failedProbes returns the paths of the user's networks that nodes report as faulty. A path to a node that is down is
// not a fault of the network.
func (v *view) failedProbes() (list []failedProbe) {
	for _, o := range v.overview.GetNodes() {
		for _, f := range v.observed.GetReports()[o.GetId()].GetPaths() {
			if o.GetHealth() != health.Down && health.AnswersProbes(v.s.Node(f.GetPeerId())) &&
				slices.ContainsFunc(f.GetNetworkIds(), func(id string) bool { return v.s.Network(id) != nil }) {
				list = append(list, failedProbe{o.GetId(), f})
			}
		}
	}
	return list
}

// probeBadge summarizes the probes between the nodes that have tasks in a network.
func (v *view) probeBadge(n *api.Network, driver string, nodes []string, probes []failedProbe) span {
	failed, state := 0, Warning
	for _, p := range probes {
		if slices.Contains(p.GetNetworkIds(), n.GetId()) {
			failed++
			if p.GetLargest() == 0 {
				state = Down
			}
		}
	}
	probing := slices.DeleteFunc(nodes, func(id string) bool { return !health.AnswersProbes(v.s.Node(id)) })
	switch {
	case failed > 0:
		return badge(state, phrase.Plural(failed, "path")+" failing")
	case driver != "overlay":
		return none()
	case len(probing) < 2:
		return badge(Idle, "Nothing to probe")
	case v.observed == nil:
		return badge(Unknown, "Unknown")
	default:
		return badge(OK, "No failures")
	}
}

func (v *view) probesCard(probes []failedProbe) section {
	if len(probes) == 0 {
		return card("probes-card", "")
	}
	t := table{Columns: []column{{"Path", names}, {"Result", status}, {Name: "Transport"}, {Name: "Since"}, {"Details", prosaic}}}
	probes, t.Pager = paged(v, "paths", probes)
	for _, p := range probes {
		from, to := v.nodeLink(p.from, ""), v.nodeLink(p.GetPeerId(), "")
		result, details := badge(Down, "Blocked"), fmt.Sprintf("No probe from %s reaches %s.", p.GetAddr(), p.GetPeerAddr())
		if p.GetLargest() > 0 {
			result = badge(Warning, "MTU too small")
			details = fmt.Sprintf("Packets of %d bytes arrive; the network's MTU is %d.", p.GetLargest(), p.GetMtu())
		}
		t.add(from.Text+" "+to.Text, cell{from, text(" → "), to}, cell{result},
			cell{text(fmt.Sprintf("%s, UDP port %d", cmp.Or(p.GetEncryption(), "VXLAN"), p.GetPort()))}, cell{whenStamp(p.GetSince())},
			cell{text(details)})
	}
	return card("probes-card", "Failing probes", t.block("probes"))
}
