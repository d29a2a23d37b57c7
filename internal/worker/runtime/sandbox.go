package runtime

import (
	"context"
	"net/netip"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/worker/userns"
)

// Network gives containers their network. The runtime calls it; worker/dataplane
// implements it. All methods are idempotent and may be called from any goroutine.
type Network interface {
	// Attach creates and connects the network namespace of a container, or finds and repairs one
	// that a previous process created. A connected container is reconciled to have exactly
	// the networks of the request. Conflict when a host port is taken:
	// "port is already allocated".
	Attach(ctx context.Context, req SandboxRequest) (Sandbox, error)
	// AwaitDelivery waits until the peers of a container that has exited have acknowledged what it sent over TCP, or
	// ctx is done. Detach discards the rest.
	AwaitDelivery(ctx context.Context, containerID string)
	// Detach disconnects a container and frees its addresses and ports. Unknown ids are no error.
	Detach(ctx context.Context, containerID string) error
	// Retain frees everything that belongs to containers not listed; called once after a restart.
	Retain(ctx context.Context, containerIDs []string) error
}

// SandboxRequest describes the networking that a container needs.
type SandboxRequest struct {
	ContainerID string
	Name        string
	// Former is the previous name of a connected container that is being renamed; empty otherwise.
	Former   string
	Hostname string
	// Service is the id of the service that the container is a task of; empty without one. Limited is set
	// if a network policy restricts or isolates it, which must be known before the container is connected.
	Service string
	Limited bool
	// UserNS, unless zero, makes a new user namespace with this mapping the owner of the network namespace.
	UserNS userns.Mapping
	// Helper is the path of skep-init, which creates these namespaces faster, or "".
	Helper string
	// Mode is Docker's network mode: "bridge" (or empty, "default"), "host", "none".
	Mode string
	// Ports are published on the host; a zero HostPort asks for an ephemeral one.
	Ports []PortBinding
	// Overlays are the swarm's networks that the container is attached to, besides Mode
	// "bridge", which then only provides egress.
	Overlays []OverlayRequest
	// Local attaches a container with Overlays to the local network in its own right, even if none
	// of Overlays allows egress.
	Local bool
	// LocalOptions are the options of the container's endpoint in the local network.
	LocalOptions EndpointOptions
	// DNS are servers to ask instead of the host's; only with Overlays.
	DNS []netip.Addr
	// OwnDNS is set if the container chose them, rather than the daemon's settings.
	OwnDNS bool
}

// OverlayRequest attaches a container to a network of the swarm.
type OverlayRequest struct {
	// NetworkID is empty as long as only Name, as the user typed it, is known.
	NetworkID string
	// Name of the network, under which it appears in inspect.
	Name string
	// Address that the swarm gave the container, with the subnet's prefix length. Zero for a
	// container that is no task of a service and has to ask for one.
	Address netip.Prefix
	// Address6 is its IPv6 address there; zero without one.
	Address6 netip.Prefix
	// Aliases are further names of the container in this network.
	Aliases []string
	// Links are aliases for other containers that only this container resolves, as "NAME:ALIAS" or "NAME".
	Links []string `json:",omitempty"`
	// Wanted are the addresses to request if Address is zero; empty means any.
	Wanted []netip.Addr `json:",omitempty"`
	// Make is set for a swarm network with a node-local driver. The local network is created from it if it does
	// not exist, and is removed with its last container.
	Make *network.CreateRequest `json:"-"`
	EndpointOptions
}

// EndpointOptions are the user's options for a container's endpoint in a network.
type EndpointOptions struct {
	// MAC is its hardware address; empty means any. Swarm networks do not allow setting it.
	MAC network.HardwareAddr `json:",omitempty"`
	// DriverOpts are Docker's options of endpoints, by their labels. Unknown ones do nothing.
	DriverOpts map[string]string `json:",omitempty"`
	// GwPriority selects the default gateway: the network with the highest priority provides it.
	GwPriority int `json:",omitempty"`
}

// PortBinding is one published port.
type PortBinding struct {
	// Protocol is "tcp", "udp" or "sctp".
	Protocol      string
	ContainerPort uint16
	// HostIP is unspecified for all addresses of the host.
	HostIP   netip.Addr
	HostPort uint16
	// LastPort, unless zero, makes HostPort the first of a range, of which one is taken.
	LastPort uint16 `json:",omitempty"`
	// DefaultIP is set if the user named no address: the default of one of the container's networks replaces HostIP.
	DefaultIP bool `json:",omitempty"`
}

// Allows reports whether a host port is one that the binding asks for.
func (p PortBinding) Allows(port uint16) bool {
	return p.HostPort == 0 || port >= p.HostPort && port <= max(p.HostPort, p.LastPort)
}

// Sandbox is a container's network as it was made.
type Sandbox struct {
	// NetNS is the path of the pinned network namespace; empty for mode "host".
	NetNS string
	// Endpoint holds address, gateway and MAC; nil for modes "host" and "none".
	Endpoint *network.EndpointSettings
	// NetworkName is the name under which Endpoint appears in inspect, "bridge".
	NetworkName string
	// Overlays holds the endpoints of SandboxRequest.Overlays, by network name.
	Overlays map[string]*network.EndpointSettings
	// Attached are SandboxRequest.Overlays with the addresses that the container has.
	Attached []OverlayRequest `json:",omitempty"`
	// Ports are the request's with every HostPort filled in.
	Ports []PortBinding
	// Nameservers, Search and Options are the host's resolver settings as they can be
	// used inside the sandbox.
	Nameservers, Search, Options []string
}
