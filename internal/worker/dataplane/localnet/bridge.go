package localnet

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/network"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// firstVNI is the first VNI of node-local networks. It is outside the VXLAN range, which distinguishes their
// bridges in the switch from those of overlay networks.
const firstVNI = 1 << 24

// idLength is the length of a node-local network's ID. IDs of swarm networks have a different length.
const idLength = 64

// bridge is a user-defined, node-local network: a bridge in the switch without a VXLAN device. DNS, links and rules
// treat it like any swarm network.
type bridge struct {
	ID, Name  string
	Created   time.Time
	Subnet    netip.Prefix
	Gateway   netip.Addr
	Range     netip.Prefix          `json:",omitzero"`  // allocation range for containers; zero for all of Subnet
	Reserved  map[string]netip.Addr `json:",omitempty"` // excluded from allocation, by name
	IPv6      *bridgeIPv6           `json:",omitempty"`
	From      string                `json:",omitempty"` // the configuration that it was made from
	Driver    string                `json:",omitempty"` // empty for bridge
	Parent    string                `json:",omitempty"` // host interface of a macvlan or ipvlan network
	Internal  bool                  `json:",omitempty"`
	Labels    map[string]string     `json:",omitempty"`
	Options   map[string]string     `json:",omitempty"`
	Attach    bool                  `json:",omitempty"` // as requested; any container may join regardless
	VNI       uint32
	Last      netip.Addr            // last allocated, to delay the reuse of freed addresses
	Addresses map[string]netip.Addr // by container id
}

// bridgeIPv6 is a bridge's IPv6 configuration, for traffic between its containers.
type bridgeIPv6 struct {
	Subnet    netip.Prefix
	Gateway   netip.Addr
	Addresses map[string]netip.Addr // by container id
}

// IsLocal reports whether n is the record of a node-local network.
func IsLocal(n *skepv1.OverlayNetwork) bool {
	return len(n.GetSubnets()) > 0 && n.GetSubnets()[0].GetVni() >= firstVNI
}

// record returns the network in the form that managers send for swarm networks.
func (b *bridge) record() *skepv1.OverlayNetwork {
	n := &skepv1.OverlayNetwork{
		Id: b.ID, Name: b.Name, Internal: b.Internal || b.Parent != "", // such networks do not use the local network
		Subnets: []*skepv1.OverlaySubnet{{Subnet: b.Subnet.String(), Gateway: b.Gateway.String(), Vni: b.VNI}},
	}
	if six := b.IPv6; six != nil {
		n.Subnets = append(n.Subnets, &skepv1.OverlaySubnet{Subnet: six.Subnet.String(), Gateway: six.Gateway.String()})
	}
	if mtu, err := strconv.ParseUint(b.Options[netspec.MTUOption], 10, 16); err == nil {
		n.Mtu = uint32(mtu)
	}
	return n
}

// swarmScoped reports whether b is this node's instance of a swarm-scoped network.
func (b *bridge) swarmScoped() bool { return len(b.ID) == model.IDLength }

func (b *bridge) scope() string {
	if b.swarmScoped() {
		return "swarm"
	}
	return "local"
}

// describe returns the network as Docker's API shows it.
func (b *bridge) describe() network.Network {
	return network.Network{
		Name: b.Name, ID: b.ID, Created: b.Created, Scope: b.scope(), Driver: cmp.Or(b.Driver, "bridge"),
		EnableIPv4: true, EnableIPv6: b.IPv6 != nil, Internal: b.Internal, Attachable: b.Attach,
		IPAM:   network.IPAM{Driver: "default", Config: b.ipam()},
		Labels: cloneNonNil(b.Labels), Options: cloneNonNil(b.Options), ConfigFrom: network.ConfigReference{Network: b.From},
	}
}

// cloneNonNil copies m. The result is never nil, because Docker's API shows {} for an empty map.
func cloneNonNil(m map[string]string) map[string]string {
	out := make(map[string]string, len(m))
	maps.Copy(out, m)
	return out
}

// EndpointMAC returns a container's MAC address in a user-defined network. Only node-local networks accept a custom
// address; in overlay networks, other nodes derive it from the IP address.
func EndpointMAC(o runtime.OverlayRequest) [6]byte {
	if len(o.MAC) == 6 && len(o.NetworkID) == idLength {
		return [6]byte(o.MAC)
	}
	return netplan.MAC(o.Address.Addr())
}

// nameOption names a bridge's link under Docker. It is accepted without effect: these bridges are in a namespace of
// their own.
const nameOption = netspec.BridgeNameOption

// checkBridge rejects requests that are invalid or unsupported for a node-local network.
func checkBridge(req *network.CreateRequest) error {
	refuse := func(what string) error {
		return model.Errorf(model.Unimplemented, "network %s: %s not implemented by skep for bridge networks", req.Name, what)
	}
	switch {
	case strings.TrimSpace(req.Name) == "" || strings.Contains(req.Name, "/") || strings.ContainsFunc(req.Name, unicode.IsControl):
		return model.Errorf(model.Invalid, "invalid network name: %q", req.Name)
	case req.Ingress:
		return model.Errorf(model.Invalid, "ingress network can only be a swarm-scoped network")
	case req.EnableIPv4 != nil && !*req.EnableIPv4:
		return refuse("disabling IPv4 is")
	}
	for _, key := range slices.Sorted(maps.Keys(req.Options)) {
		if !strings.HasPrefix(key, "com.docker.network.") || key == nameOption {
			continue // another driver's option or a user's annotation: Docker's bridge driver stores and ignores it
		}
		if err := netspec.CheckNetworkOption("bridge", key, req.Options[key]); err != nil {
			return fmt.Errorf("network %s: %w", req.Name, err)
		}
	}
	if req.IPAM != nil && (req.IPAM.Driver != "" && req.IPAM.Driver != "default" || len(req.IPAM.Options) > 0) {
		return refuse("IPAM drivers and their options are")
	}
	return nil
}
