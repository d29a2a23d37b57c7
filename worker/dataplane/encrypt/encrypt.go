// Package encrypt carries overlay networks between nodes, encrypted where a network asks for it.
//
// Each encrypted network has one method, which the leader chose when the network was made: package
// esp or package wireguard. Methods holds those of this node, and the data plane asks it about every
// overlay network, also about those in clear. So nothing outside of this folder knows how a network
// is encrypted.
//
// A network that is to be encrypted never sends a clear packet. A method that cannot encrypt returns
// an error, and the data plane makes no links for that network.
//
// Each method owns what it has in the kernel and what it remembers. None has a lock of its own: the
// data plane calls one function at a time.
package encrypt

import (
	"log/slog"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/netplan"
	"github.com/skep-dev/skep/worker/dataplane/kernel"
)

// Method encrypts overlay networks in one way. The function that makes a Method finds out what the
// node's kernel can do, and takes over what a former process left there.
//
// Errors: a method does all it can and joins the errors of the rest, which the next Ensure tries again.
// An error of kind model.Unimplemented says that this node cannot serve a network at all, one of kind
// model.Conflict that a person has to free something.
type Method interface {
	// Labels returns engine labels, KEY=VALUE, that tell managers what this node can do and what its
	// keys follow from. There is no model.EncryptionLabel among them if the node cannot do it.
	Labels() []string
	// Transport says how a network's packets get to other nodes, or why this node does not serve the
	// network. It asks the kernel nothing.
	Transport(node *skepv1.LocalNode, n *skepv1.OverlayNetwork) (Transport, error)
	// Ensure compares what encrypts some networks with the plan, and mends it if r allows. It returns
	// those of them that are encrypted from here on: the others must get no links.
	Ensure(p Plan, networks []*skepv1.OverlayNetwork, r *kernel.Report) (ready []*skepv1.OverlayNetwork, err error)
	// Update programs what an update changed about other nodes. It is called before anything is led to
	// what is new, and if held is set once more with all, when nothing is led to what is gone. Only then
	// it takes away what packets may still need.
	Update(p Plan, u netplan.Plan, all bool) (held bool, err error)
	// Tidy removes what none of the plan's networks needs. Their links are gone by then.
	Tidy(p Plan, r *kernel.Report) error
	// Close frees what the process holds. The kernel goes on encrypting, for the next process. With
	// forget the method also removes its files: the node's networks are gone for good.
	Close(forget bool) error
}

// Node is what methods know of the node that they work on. They own none of it.
type Node struct {
	// Namespace is the host's, Links a handle in it.
	Namespace netns.NsHandle
	Links     *netlink.Handle
	// Dir keeps files, ExecDir what a reboot clears, as namespaces.
	Dir, ExecDir string
	// Table begins the names of nftables tables on the host.
	Table string
	Log   *slog.Logger
	// Look asks for an Ensure of all networks soon, since something ended.
	Look func()
	// Relabel asks for Labels, which returns others than before.
	Relabel func()
}

// Plan is what the node shall have.
type Plan struct {
	// State is what the managers said.
	*netplan.State

	// Networks are all overlay networks that the node takes part in.
	Networks []*skepv1.OverlayNetwork
	// Switch is that of networks without a namespace of their own; nil while there is none.
	Switch *kernel.Switch
	// MTU returns what is left inside of clear VXLAN between nodes.
	MTU func() (int, error)
}

// Transport is how the packets of one network get from node to node.
type Transport struct {
	// Apart is set for a network with a namespace of its own, which Switch is once it is open. The
	// others share one.
	Apart  bool
	Switch *kernel.Switch
	// Out is the link to all other nodes in a Switch that routes. Other networks have VXLAN devices.
	Out int
	// Device begins the names of the network's VXLAN devices. Port is their UDP port, zero for that
	// of clear networks.
	Device string
	Port   int
	// Tunnel is set if the VXLAN packets go through a tunnel, in which each node has the address
	// netplan.TunnelAddr.
	Tunnel bool
	// Mark is what a frame needs on the VXLAN device to be encrypted; zero for none.
	Mark uint32
	// Link is the index of the WireGuard device in Switch, zero without one. Overhead is what is added to a
	// container's packet before it gets there.
	Link, Overhead int
	// MTU returns what a container's packet may have where so much is left inside of clear VXLAN.
	MTU func(vxlan int) int
	// Blocked says why the node takes no part in the ingress network for now, nil if it does. All
	// nodes are in that network, so one that cannot take part must not hold up the others.
	Blocked error
}
