// Package encrypt carries overlay networks between nodes, encrypted where a network asks for it.
//
// Each encrypted network has one method, which the leader has chosen: package esp or package
// wireguard. Methods holds this node's methods, and the data plane consults it for every overlay network, including
// unencrypted ones. Nothing outside this directory depends on how a network is encrypted.
//
// An encrypted network never sends a plaintext packet. A method that cannot encrypt returns an error, and the data
// plane creates no links for that network. While the encryption of a running network is pending, its method is set up
// only for probes.
//
// Each method owns its kernel objects and its saved state. None has a lock: the data plane serializes all calls.
package encrypt

import (
	"cmp"
	"log/slog"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Method is one way to encrypt overlay networks. Its constructor detects what the kernel supports and adopts the
// state left by a previous process.
//
// Errors: a method does as much as it can and joins the errors of the rest, which the next Ensure retries. An error of
// kind model.Unimplemented means that this node cannot serve the network at all; model.Conflict means that an
// administrator has to free a resource.
type Method interface {
	// Labels returns engine labels, KEY=VALUE, that report this node's capabilities and key derivation inputs to the
	// managers. They include no netspec.EncryptionLabel if the node does not support the method.
	Labels() []string
	// Transport describes how a network's packets reach other nodes, or returns why this node cannot serve the
	// network. It does not query the kernel.
	Transport(node *skepv1.LocalNode, n *skepv1.OverlayNetwork) (Transport, error)
	// Ensure compares the encryption state of networks with the plan, and repairs it if r.Repair is set. It returns
	// the networks that are now encrypted; the others must not get links.
	Ensure(p Plan, networks []*skepv1.OverlayNetwork, r *kernel.Report) (ready []*skepv1.OverlayNetwork, err error)
	// Update programs the changes to other nodes in an update. It is called before traffic is routed to new
	// endpoints. If it returns held, it is called again with all set, once no traffic is routed to removed endpoints;
	// only then does it remove state that packets may still need.
	Update(p Plan, u netplan.Plan, all bool) (held bool, err error)
	// Tidy removes what none of the plan's networks needs. Their links are gone by then.
	Tidy(p Plan, r *kernel.Report) error
	// Close releases the process's resources. The kernel keeps encrypting, for the next process. With forget, the
	// method also removes its files, because the node's networks are permanently gone.
	Close(forget bool) error
}

// Node is what methods know of the node that they work on. They own none of it.
type Node struct {
	// Namespace is the host's, Links a handle in it.
	Namespace netns.NsHandle
	Links     *netlink.Handle
	// Dir holds persistent files, ExecDir those that a reboot clears, such as namespaces.
	Dir, ExecDir string
	// Table is the name prefix of nftables tables on the host.
	Table string
	Log   *slog.Logger
	// Look requests an Ensure of all networks soon, for example after a device has exited.
	Look func()
	// Relabel signals that the result of Labels has changed.
	Relabel func()
}

// Plan is the node's desired state.
type Plan struct {
	// State is the state received from the managers.
	*netplan.State

	// Networks are all overlay networks that the node takes part in.
	Networks []*skepv1.OverlayNetwork
	// Switch is that of networks without a namespace of their own; nil while there is none.
	Switch *kernel.Switch
	// MTU returns the inner MTU of unencrypted VXLAN between nodes.
	MTU func() (int, error)
}

// Transport is how the packets of one network get from node to node.
type Transport struct {
	// Switch is the namespace of the network's WireGuard device, once it is open. Apart is set if the links of the
	// network's containers are there too. Those of all other networks are in one shared switch.
	Switch *kernel.Switch
	Apart  bool
	// Out is the link to all other nodes in a Switch that routes. Other networks have VXLAN devices.
	Out int
	// Device is the name prefix of the network's VXLAN devices. Port is their UDP port; zero means the port of
	// unencrypted networks.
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
	// MTU returns the container MTU, given the inner MTU of unencrypted VXLAN.
	MTU func(vxlan int) int
	// Blocked is why the node currently cannot join the ingress network, or nil. All nodes are in that network, so
	// one that cannot join must not block the others.
	Blocked error
}

// MinMTU6 is the minimum MTU of an IPv6 link.
const MinMTU6 = 1280

// ContainerMTU returns the MTU of a network's containers, given the inner MTU of unencrypted VXLAN.
func (t Transport) ContainerMTU(n *skepv1.OverlayNetwork, vxlan int) int {
	if n.GetEncryption() == netspec.WireGuardVXLAN {
		// The option was chosen for the path of unencrypted packets. A link with less than MinMTU6 would lose its IPv6
		// addresses, so the hosts rather fragment its largest packets.
		plain := cmp.Or(int(n.GetMtu()), vxlan)
		if kernel.HasIPv6Subnet(n) {
			return max(t.MTU(plain), min(plain, MinMTU6))
		}
		return t.MTU(plain)
	}
	if n.GetMtu() == 0 {
		return t.MTU(vxlan)
	}
	return int(n.GetMtu())
}
