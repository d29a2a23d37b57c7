package netmap

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// DataAddrLabel is the engine label in which a node reports its data path address, the destination of
// encapsulated packets, if that differs from its usual address.
const DataAddrLabel = "skep.data-path-addr"

// meshSource parses the source address mode from the labels of a service or of the ingress network.
func meshSource(labels map[string]string) skepv1.MeshSource {
	switch labels[netspec.MeshSourceLabel] {
	case netspec.MeshSourceKeep:
		return skepv1.MeshSource_MESH_SOURCE_KEEP
	case netspec.MeshSourceMasquerade:
		return skepv1.MeshSource_MESH_SOURCE_MASQUERADE
	}
	return skepv1.MeshSource_MESH_SOURCE_UNSPECIFIED
}

// vniOption is the driver option that lists a network's VXLAN identifiers.
const vniOption = netspec.VNIOption

// networkRecord builds the record of a network that is sent to nodes. The VXLAN identifiers
// in the driver state are assigned to its IPv4 subnets in order.
func networkRecord(n *api.Network) *skepv1.OverlayNetwork {
	options := n.GetDriverState().GetOptions()
	how, port := netspec.Encryption(n)
	pending := netspec.EncryptionPending(n)
	r := &skepv1.OverlayNetwork{
		Id: n.GetId(), Name: n.GetSpec().GetAnnotations().GetName(), Internal: n.GetSpec().GetInternal(),
		Ingress: model.Ingress(n), Attachable: n.GetSpec().GetAttachable(),
		Encrypted: netspec.Encrypted(n) || pending, EncryptionPending: pending, Encryption: how, EncryptionPort: uint32(port),
		Closed: netspec.Closed(n), Shared: netspec.Shared(n) && !model.Ingress(n),
	}
	if mtu, err := strconv.ParseUint(options[netspec.MTUOption], 10, 16); err == nil {
		r.Mtu = uint32(mtu)
	}
	if r.GetIngress() {
		r.MeshSource = meshSource(n.GetSpec().GetAnnotations().GetLabels())
	}
	ids := strings.Split(options[vniOption], ",")
	for _, c := range n.GetIpam().GetConfigs() {
		s := &skepv1.OverlaySubnet{Subnet: c.GetSubnet(), Gateway: c.GetGateway()}
		if c.GetFamily() != api.IPAMConfig_IPV6 && !strings.Contains(c.GetSubnet(), ":") && len(ids) > 0 {
			if vni, err := strconv.ParseUint(ids[0], 10, 24); err == nil {
				s.Vni = uint32(vni)
			}
			ids = ids[1:]
		}
		r.Subnets = append(r.Subnets, s)
	}
	return r
}

// endpoints returns the endpoint records of a task, by network ID.
func endpoints(t *api.Task, n *node, owners teams.Owners) map[string]*skepv1.OverlayEndpoint {
	if !model.HoldsResources(t) {
		return nil
	}
	out := make(map[string]*skepv1.OverlayEndpoint)
	reachable := workload.Routable(t) && n.alive()
	// Members of a clustered application must discover each other before they can become healthy.
	named := reachable || t.GetDesiredState() == api.TaskState_RUNNING && n.alive()
	discoverable := named && t.GetStatus().GetState() == api.TaskState_STARTING && reason.OfTask(t).Has(reason.NotListening)
	for _, a := range t.GetNetworks() {
		if !model.Overlay(a.GetNetwork()) || len(a.GetAddresses()) == 0 {
			continue
		}
		e := &skepv1.OverlayEndpoint{
			Key:       &skepv1.EndpointKey{NetworkId: a.GetNetwork().GetId(), TaskId: t.GetId()},
			ServiceId: t.GetServiceId(), Name: model.TaskName(t), NodeId: t.GetNodeId(), NodeAddr: n.addr(),
			Addresses: a.GetAddresses(), Aliases: a.GetAliases(), Routable: reachable,
			KeepsSource: model.Ingress(a.GetNetwork()) && n.keepsSource(),
		}
		if model.Ingress(a.GetNetwork()) {
			e.Ports = taskPorts(t)
		} else if named {
			e.Names, e.Discoverable = ownNames(t, n.stored), discoverable
		}
		filterNames(e, t, a.GetNetwork(), owners)
		out[a.GetNetwork().GetId()] = e
	}
	return out
}

// taskPorts returns the routing mesh ports that a task was created for.
func taskPorts(t *api.Task) (list []*skepv1.MeshPort) {
	for _, p := range t.GetEndpoint().GetPorts() {
		if p.GetPublishMode() == api.PortConfig_INGRESS {
			list = append(list, &skepv1.MeshPort{Protocol: ipProtocol(p.GetProtocol()), Target: p.GetTargetPort(), Published: p.GetPublishedPort()})
		}
	}
	return list
}

// serviceRecord builds the record of a service that is sent to nodes, and lists its networks.
func serviceRecord(s *api.Service, owners teams.Owners) (*skepv1.BalancedService, []string) {
	r := &skepv1.BalancedService{
		Id: s.GetId(), Name: s.GetSpec().GetAnnotations().GetName(),
		Virtual: s.GetSpec().GetEndpoint().GetMode() == api.EndpointSpec_VIP,
		Stack:   stackname.FromLabel(s.GetSpec().GetAnnotations()),
	}
	if owners.Stack(r.GetName()) != "" {
		r.Stack = owners.StackOf(s.GetSpec().GetAnnotations())
	}
	r.MeshSource = meshSource(s.GetSpec().GetAnnotations().GetLabels())
	var networks []string
	for _, v := range s.GetEndpoint().GetVirtualIps() {
		if v.GetAddr() != "" {
			r.Vips = append(r.Vips, &skepv1.VirtualAddress{NetworkId: v.GetNetworkId(), Addr: v.GetAddr()})
		}
		networks = append(networks, v.GetNetworkId())
	}
	//nolint:staticcheck // old clients put them there
	for _, list := range [][]*api.NetworkAttachmentConfig{s.GetSpec().GetTask().GetNetworks(), s.GetSpec().GetNetworks()} {
		for _, a := range list {
			networks = append(networks, a.GetTarget())
		}
	}
	r.Ports, r.BoundPorts = meshPorts(s)
	slices.Sort(networks)
	return r, slices.Compact(networks)
}

// meshPorts returns a service's routing mesh ports: those open on all addresses, and those bound to specific ones.
func meshPorts(s *api.Service) (open, bound []*skepv1.MeshPort) {
	bindings, err := ports.ReadBindings(s.GetSpec().GetAnnotations().GetLabels())
	if err != nil {
		return nil, nil
	}
	asked := askedBy(s.GetSpec())
	for _, p := range s.GetEndpoint().GetPorts() {
		if p.GetPublishMode() != api.PortConfig_INGRESS || p.GetPublishedPort() == 0 {
			continue
		}
		r := &skepv1.MeshPort{
			Protocol: ipProtocol(p.GetProtocol()), Target: p.GetTargetPort(), Published: p.GetPublishedPort(),
			Addresses: bindings.Texts(ports.Of(p)),
		}
		switch {
		case r.Addresses != nil:
			bound = append(bound, r)
		case s.GetEndpoint().GetSpec() == nil || asked(p):
			open = append(open, r)
		}
	}
	return open, bound
}

// askedBy returns a function that reports whether the spec requests an allocated port. Until the allocator has processed
// an update, the endpoint still has the old ports, which the new label no longer binds.
func askedBy(spec *api.ServiceSpec) func(*api.PortConfig) bool {
	published, targets := map[ports.Port]bool{}, map[ports.Port]bool{} // targets: of those that ask for any number
	target := func(c *api.PortConfig) ports.Port {
		return ports.Port{Protocol: c.GetProtocol(), Number: c.GetTargetPort()}
	}
	for _, c := range spec.GetEndpoint().GetPorts() {
		switch {
		case c.GetPublishMode() != api.PortConfig_INGRESS:
		case c.GetPublishedPort() == 0:
			targets[target(c)] = true
		default:
			published[ports.Of(c)] = true
		}
	}
	return func(p *api.PortConfig) bool { return published[ports.Of(p)] || targets[target(p)] }
}

func ipProtocol(p api.PortConfig_Protocol) uint32 {
	switch p {
	case api.PortConfig_UDP:
		return 17
	case api.PortConfig_SCTP:
		return 132
	default:
		return 6
	}
}

// ownEndpoints returns a node's own endpoints, by network ID. The node forwards connections to
// its published ports from its ingress endpoint, and tasks reply to that endpoint. A Docker Engine
// also has an endpoint in each of its networks, from which it forwards connections to VIPs. The other
// endpoints of a Skep node are its HTTPS router's. These endpoints use the node ID as their task ID and have no names.
func ownEndpoints(n *api.Node) map[string]*skepv1.OverlayEndpoint {
	out := map[string]*skepv1.OverlayEndpoint{}
	foreign := model.Foreign(n.GetDescription())
	for _, a := range ownAttachments(n) {
		id := a.GetNetwork().GetId()
		if out[id] == nil {
			out[id] = &skepv1.OverlayEndpoint{
				Key: &skepv1.EndpointKey{NetworkId: id, TaskId: n.GetId()}, NodeId: n.GetId(), NodeAddr: DataAddr(n), Addresses: a.GetAddresses(),
				LeadsToPublished: foreign && model.Ingress(a.GetNetwork()),
			}
			if !foreign && !model.Ingress(a.GetNetwork()) {
				out[id].ServiceId = routespec.RouterService
			}
		}
	}
	return out
}

// ownAttachments returns a node's overlay attachments that have an address.
func ownAttachments(n *api.Node) []*api.NetworkAttachment {
	attachments := n.GetAttachments()
	if n.GetAttachment() != nil { //nolint:staticcheck // the only one that old managers write
		attachments = append(slices.Clip(attachments), n.GetAttachment()) //nolint:staticcheck // as above
	}
	return slices.DeleteFunc(slices.Clone(attachments), func(a *api.NetworkAttachment) bool {
		return !model.Overlay(a.GetNetwork()) || len(a.GetAddresses()) == 0
	})
}

// localRecord builds the record that describes a node to itself.
func (m *Map) localRecord(n *api.Node) *skepv1.LocalNode {
	r := &skepv1.LocalNode{
		Id: n.GetId(), DataAddr: DataAddr(n), VxlanPort: m.port, Gossip: len(m.foreign) > 0, GossipPeers: m.gossipers,
		Internet: m.internet,
	}
	for _, a := range ownAttachments(n) {
		if !model.Ingress(a.GetNetwork()) {
			continue
		}
		for _, addr := range a.GetAddresses() {
			if strings.Contains(addr, ":") {
				r.IngressAddr6, r.KeepsUdp6Source = addr, len(m.older) == 0
			} else {
				r.IngressAddr = addr
			}
		}
	}
	return r
}

// DataAddr returns the address at which a node receives encapsulated packets. In order of preference, it
// is the address in DataAddrLabel, the source address of the node's session, or its manager address.
func DataAddr(n *api.Node) string {
	if a := n.GetDescription().GetEngine().GetLabels()[DataAddrLabel]; a != "" {
		return a
	}
	if a := n.GetStatus().GetAddr(); a != "" && a != "0.0.0.0" && a != "@" {
		return a
	}
	at, err := netip.ParseAddrPort(n.GetManagerStatus().GetAddr())
	if err != nil {
		return ""
	}
	return at.Addr().String()
}
