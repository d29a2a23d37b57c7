package encryptall

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netmap"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// OptOut is the advice for a swarm that is meant to send its traffic unencrypted.
	OptOut = "To allow unencrypted traffic instead, run `skep net encrypt --off` on a manager, or create the swarm with " +
		"`skep up --encrypt-all=false`"
	// HostNeeds is what a host needs for networks that are encrypted in place.
	HostNeeds = "WireGuard or /dev/net/tun, and a kernel that is not started with ipv6.disable=1"
)

// members returns the nodes that have had a session, by name.
func members(s *store.Snapshot) []*api.Node {
	var list []*api.Node
	for n := range s.Nodes() {
		if n.GetDescription() != nil {
			list = append(list, n)
		}
	}
	slices.SortFunc(list, func(a, b *api.Node) int { return cmp.Compare(model.NodeName(a), model.NodeName(b)) })
	return list
}

// AddrOf returns the data path address of a node; zero if it is unknown.
func AddrOf(n *api.Node) netip.Addr {
	addr, _ := netip.ParseAddr(netmap.DataAddr(n))
	return addr.Unmap()
}

// Crosses reports whether packets between two addresses travel from or to a public one.
func Crosses(a, b netip.Addr) bool {
	return a.IsValid() && b.IsValid() && a != b && (netspec.Public(a) || netspec.Public(b))
}

func crossesTo(nodes []*api.Node, addr netip.Addr) bool {
	return slices.ContainsFunc(nodes, func(n *api.Node) bool { return Crosses(AddrOf(n), addr) })
}

// crossAmong reports whether the packets of any two nodes cross a public address.
func crossAmong(nodes []*api.Node) bool {
	i := slices.IndexFunc(nodes, func(n *api.Node) bool { return netspec.Public(AddrOf(n)) })
	return i >= 0 && crossesTo(nodes, AddrOf(nodes[i]))
}

// JoinStep is what has to happen before a node joins.
type JoinStep int

// The steps before a join.
const (
	// Nothing lets the node join at once.
	Nothing JoinStep = iota
	// TestPath tests that the node can take part in the encrypted networks.
	TestPath
	// TestAndEncrypt also encrypts the networks, if the test passes.
	TestAndEncrypt
)

// BeforeJoin returns what has to happen before a node with a data path address joins, or why it may not.
func BeforeJoin(s *store.Snapshot, addr netip.Addr) (JoinStep, error) {
	nodes := slices.DeleteFunc(members(s), func(n *api.Node) bool { return n.GetStatus().GetState() == api.NodeStatus_DOWN })
	settings := s.Cluster().GetSpec()
	allEncrypted := netspec.EncryptsAll(settings) && len(unencrypted(s)) == 0
	switch {
	case netspec.EncryptSetting(settings) == netspec.EncryptNone || netspec.Internet(settings) || !crossesTo(nodes, addr):
		return Nothing, nil
	case allEncrypted && netspec.ChoosesWireGuard(settings):
		return TestPath, nil
	case allEncrypted: // its networks may use ESP
		return Nothing, nil
	case len(nodes) == 1:
		return TestAndEncrypt, nil
	case crossAmong(nodes):
		return Nothing, nil // the swarm already sends such traffic, which status reports
	}
	return Nothing, model.Errorf(model.Precondition, "the overlay traffic of this node (%s) would cross a public address unencrypted: "+
		"run `skep net encrypt` on a manager, and join again. %s", addr, OptOut)
}

// CheckUnprepared returns why a node at an address may not join if it skips the steps of BeforeJoin, as Docker Engines
// and earlier versions of Skep do.
func CheckUnprepared(s *store.Snapshot, addr netip.Addr) error {
	const who = "a Docker Engine, or Skep before 1.3,"
	step, err := BeforeJoin(s, addr)
	switch {
	case step == TestPath:
		return model.Errorf(model.Precondition, "this swarm encrypts its overlay networks, and %s cannot use them: "+
			"join with the current Skep. %s. The node can then use the networks that are created afterwards", who, OptOut)
	case step == TestAndEncrypt || err != nil:
		return model.Errorf(model.Precondition, "the overlay traffic of this node (%s) would cross a public address, "+
			"and %s cannot encrypt it: join with the current Skep. %s", addr, who, OptOut)
	}
	return nil
}

// Exposed returns the names of the unencrypted networks whose traffic crosses a public address, and of the nodes with
// such addresses. It returns nothing for a swarm that has opted out.
func Exposed(s *store.Snapshot) (networks, publicNodes []string) {
	plain, all := unencrypted(s), members(s)
	if len(plain) == 0 || netspec.EncryptSetting(s.Cluster().GetSpec()) == netspec.EncryptNone || !crossAmong(all) {
		return nil, nil
	}
	nodesIn, hasTasks := map[string][]*api.Node{}, map[string]bool{}
	for _, node := range all {
		in := map[string]bool{}
		for _, a := range node.GetAttachments() { // those of the routing mesh and the HTTPS router
			in[a.GetNetwork().GetId()] = true
		}
		for t := range s.TasksByNode(node.GetId()) {
			if !model.HoldsResources(t) {
				continue
			}
			for _, a := range t.GetNetworks() {
				in[a.GetNetwork().GetId()], hasTasks[a.GetNetwork().GetId()] = true, true
			}
		}
		for id := range in {
			nodesIn[id] = append(nodesIn[id], node)
		}
	}
	for _, n := range plain {
		nodes := nodesIn[n.GetId()]
		if !hasTasks[n.GetId()] || !crossAmong(nodes) {
			continue
		}
		networks = append(networks, model.NameOf(n))
		for _, node := range nodes {
			if netspec.Public(AddrOf(node)) {
				publicNodes = append(publicNodes, model.NodeName(node))
			}
		}
	}
	slices.Sort(publicNodes)
	return networks, slices.Compact(publicNodes)
}
