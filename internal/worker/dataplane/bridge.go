package dataplane

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"google.golang.org/protobuf/proto"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// bridgeVNI is the first VNI of node-local networks. It is outside the VXLAN range, which distinguishes their
// bridges in the switch from those of overlay networks.
const bridgeVNI = 1 << 24

// bridgeIDLen is the length of a node-local network's ID. IDs of swarm networks have a different length.
const bridgeIDLen = 64

// plainMTU is the MTU of links without encapsulation.
const plainMTU = 1500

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

func isBridge(n *skepv1.OverlayNetwork) bool {
	return len(n.GetSubnets()) > 0 && n.GetSubnets()[0].GetVni() >= bridgeVNI
}

func (b *bridge) record() *skepv1.OverlayNetwork {
	n := &skepv1.OverlayNetwork{
		Id: b.ID, Name: b.Name, Internal: b.Internal || b.Parent != "", // such networks do not use the local network
		Subnets: []*skepv1.OverlaySubnet{{Subnet: b.Subnet.String(), Gateway: b.Gateway.String(), Vni: b.VNI}},
	}
	if six := b.IPv6; six != nil {
		n.Subnets = append(n.Subnets, &skepv1.OverlaySubnet{Subnet: six.Subnet.String(), Gateway: six.Gateway.String()})
	}
	if mtu, err := strconv.ParseUint(b.Options[model.MTUOption], 10, 16); err == nil {
		n.Mtu = uint32(mtu)
	}
	return n
}

// CreateBridge implements runtime.Bridges.
func (d *Dataplane) CreateBridge(_ context.Context, req network.CreateRequest) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	id := make([]byte, bridgeIDLen/2)
	if _, err := rand.Read(id); err != nil {
		return "", fmt.Errorf("choose id of network: %w", err)
	}
	return d.createBridge(hex.EncodeToString(id), req)
}

// createBridge creates a network, or a configuration-only network, with the given id. Callers hold mu.
func (d *Dataplane) createBridge(id string, req network.CreateRequest) (string, error) {
	if err := checkConfiguration(&req); err != nil {
		return "", err
	}
	if err := d.configure(&req); err != nil {
		return "", err
	}
	if err := checkBridge(&req); err != nil {
		return "", err
	}
	if d.nameTaken(req.Name) {
		return "", model.Errorf(model.Exists, "network with name %s already exists", req.Name)
	}
	if req.ConfigOnly {
		return d.createConfiguration(id, req)
	}
	b := &bridge{
		ID: id, Name: req.Name, Created: time.Now().UTC(), Internal: req.Internal, Attach: req.Attachable,
		Labels: req.Labels, Options: req.Options, Addresses: map[string]netip.Addr{},
	}
	if req.ConfigFrom != nil {
		b.From = req.ConfigFrom.Network
	}
	if !hasParent(req.Driver) {
		b.Options = d.settings.withBridgeDefaults(b.Options)
	} else if err := d.chooseParent(b, req.Driver); err != nil {
		return "", err
	}
	if err := d.addressBridge(b, &req); err != nil {
		return "", err
	}
	b.VNI = d.freeVNI()
	d.bridges[b.ID] = b
	if err := d.saveBridges(); err != nil {
		delete(d.bridges, b.ID)
		return "", err
	}
	d.know(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{b.record()}})
	return b.ID, nil
}

// nameTaken reports whether a node-local network or configuration already uses name. Callers hold mu.
func (d *Dataplane) nameTaken(name string) bool {
	for _, b := range d.bridges {
		if b.Name == name {
			return true
		}
	}
	c := d.configurationOf(name)
	return c != nil && c.Request.Name == name
}

// freeVNI returns a VNI that no node-local network has. Callers hold mu.
func (d *Dataplane) freeVNI() uint32 {
	vni := uint32(bridgeVNI)
	for slices.ContainsFunc(slices.Collect(maps.Values(d.bridges)), func(o *bridge) bool { return o.VNI == vni }) {
		vni++
	}
	return vni
}

// RemoveBridge implements runtime.Bridges.
func (d *Dataplane) RemoveBridge(_ context.Context, id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if c := d.configurations[id]; c != nil {
		return d.removeConfiguration(c)
	}
	b := d.bridges[id]
	if b == nil {
		return model.Errorf(model.NotFound, "network %s not found", id)
	}
	if users := slices.Sorted(maps.Keys(b.Addresses)); len(users) > 0 {
		return model.Errorf(model.Denied, "error while removing network: network %s has active endpoints (name:%q id:%q)",
			b.Name, strings.TrimPrefix(d.state.Leases[users[0]].Name, "/"), users[0][:min(12, len(users[0]))])
	}
	delete(d.bridges, id)
	if err := d.saveBridges(); err != nil {
		d.bridges[id] = b
		return err
	}
	d.know(&skepv1.NetworkUpdate{RemovedNetworks: []string{id}})
	return nil
}

// ListBridges implements runtime.Bridges.
func (d *Dataplane) ListBridges() []network.Network {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []network.Network
	for _, b := range d.bridges {
		n := network.Network{
			Name: b.Name, ID: b.ID, Created: b.Created, Scope: b.scope(), Driver: cmp.Or(b.Driver, "bridge"), EnableIPv4: true, EnableIPv6: b.IPv6 != nil, Internal: b.Internal, Attachable: b.Attach,
			IPAM:   network.IPAM{Driver: "default", Config: b.ipam()},
			Labels: maps.Clone(b.Labels), Options: maps.Clone(b.Options), ConfigFrom: network.ConfigReference{Network: b.From},
		}
		if n.Labels == nil {
			n.Labels = map[string]string{}
		}
		if n.Options == nil {
			n.Options = map[string]string{}
		}
		out = append(out, n)
	}
	for _, c := range d.configurations {
		out = append(out, c.describe())
	}
	slices.SortFunc(out, func(a, b network.Network) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// ofSwarm reports whether b is this node's instance of a swarm-scoped network.
func (b *bridge) ofSwarm() bool { return len(b.ID) == model.IDLength }

func (b *bridge) scope() string {
	if b.ofSwarm() {
		return "swarm"
	}
	return "local"
}

// Bridge implements runtime.Bridges.
func (d *Dataplane) Bridge(o runtime.OverlayRequest) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.bridgeOf(o) != nil || d.configurationOf(o.Name) != nil
}

// bridgeOf returns the node-local network that a request refers to, or nil. Callers hold mu.
func (d *Dataplane) bridgeOf(o runtime.OverlayRequest) *bridge {
	for _, named := range []string{o.NetworkID, o.Name} {
		if b := d.bridges[named]; b != nil {
			return b
		}
		for _, b := range d.bridges {
			if named != "" && b.Name == named {
				return b
			}
		}
	}
	for _, b := range d.bridges { // clients show 12 digits; a shorter prefix may be a swarm network's name
		if len(o.Name) >= 10 && strings.HasPrefix(b.ID, o.Name) {
			return b
		}
	}
	return nil
}

// placeBridges allocates a container's addresses in node-local networks. Callers hold mu.
func (d *Dataplane) placeBridges(containerID string, overlays []runtime.OverlayRequest) ([]runtime.OverlayRequest, error) {
	if err := d.refuseConfigurations(overlays); err != nil {
		return overlays, err
	}
	if len(d.bridges) == 0 && !slices.ContainsFunc(overlays, func(o runtime.OverlayRequest) bool { return o.Make != nil }) {
		return overlays, nil
	}
	out, changed := slices.Clone(overlays), false
	for i, o := range out {
		if o.Make != nil && d.bridges[o.NetworkID] == nil {
			if _, err := d.createBridge(o.NetworkID, *o.Make); err != nil {
				return out, fmt.Errorf("make network %s on this node: %w", o.Name, err)
			}
		}
		b := d.bridgeOf(o)
		if b == nil {
			continue
		}
		if _, held := b.Addresses[containerID]; !held {
			if err := b.place(containerID, o.Wanted); err != nil {
				return out, err
			}
			changed = true
		}
		out[i].NetworkID, out[i].Name, out[i].Address = b.ID, b.Name, netip.PrefixFrom(b.Addresses[containerID], b.Subnet.Bits())
		if six := b.IPv6; six != nil && six.Addresses[containerID].IsValid() {
			out[i].Address6 = netip.PrefixFrom(six.Addresses[containerID], six.Subnet.Bits())
		}
	}
	if !changed {
		return out, nil
	}
	return out, d.saveBridges()
}

// takePlaces allocates a container's addresses in node-local networks and waits for its swarm networks.
func (d *Dataplane) takePlaces(ctx context.Context, req *runtime.SandboxRequest) error {
	d.mu.Lock()
	var err error
	req.Overlays, err = d.placeBridges(req.ContainerID, req.Overlays)
	d.mu.Unlock()
	if err == nil {
		err = d.awaitNetworks(ctx, req.Overlays)
	}
	if err == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	had := d.state.Leases[req.ContainerID].Overlays
	fresh := slices.DeleteFunc(slices.Clone(req.Overlays), func(o runtime.OverlayRequest) bool {
		return slices.ContainsFunc(had, func(h runtime.OverlayRequest) bool { return h.NetworkID == o.NetworkID })
	})
	return errors.Join(err, d.retract(req.ContainerID, fresh))
}

// announce registers a container's endpoints in node-local networks. Callers hold mu.
func (d *Dataplane) announce(id string, l lease) {
	u := new(skepv1.NetworkUpdate)
	for _, o := range l.Overlays {
		if d.bridges[o.NetworkID] != nil {
			u.Endpoints = append(u.Endpoints, d.bridgeEndpoint(id, l, o))
		}
	}
	if len(u.Endpoints) > 0 {
		d.know(u)
	}
}

func (d *Dataplane) bridgeEndpoint(id string, l lease, o runtime.OverlayRequest) *skepv1.OverlayEndpoint {
	e := &skepv1.OverlayEndpoint{
		Key: &skepv1.EndpointKey{NetworkId: o.NetworkID, TaskId: id}, Name: strings.TrimPrefix(l.Name, "/"), NodeId: d.want.Node().GetId(),
		Addresses: []string{o.Address.String()}, Aliases: o.Aliases, Routable: true,
	}
	if o.Address6.IsValid() {
		e.Addresses = append(e.Addresses, o.Address6.String())
	}
	return e
}

// retract removes the endpoints that announce registered, and frees their addresses. Callers hold mu.
func (d *Dataplane) retract(id string, overlays []runtime.OverlayRequest) error {
	u, changed := new(skepv1.NetworkUpdate), false
	for _, o := range overlays {
		b := d.bridges[o.NetworkID]
		if b == nil {
			continue
		}
		u.RemovedEndpoints = append(u.RemovedEndpoints, &skepv1.EndpointKey{NetworkId: o.NetworkID, TaskId: id})
		if _, held := b.Addresses[id]; held {
			b.free(id)
			changed = true
		}
		if b.ofSwarm() && len(b.Addresses) == 0 {
			delete(d.bridges, b.ID)
			u.RemovedNetworks = append(u.RemovedNetworks, b.ID)
		}
	}
	if len(u.GetRemovedEndpoints()) > 0 {
		d.know(u)
	}
	if !changed {
		return nil
	}
	return d.saveBridges()
}

// know merges a node-local update into the desired state and DNS. Callers hold mu.
func (d *Dataplane) know(u *skepv1.NetworkUpdate) {
	u.Version = d.want.Version()
	d.names.Merge(d.want.Merge(u))
}

// withBridges adds node-local networks and endpoints to a complete update from the managers, which omits them.
// Callers hold mu.
func (d *Dataplane) withBridges(u *skepv1.NetworkUpdate) *skepv1.NetworkUpdate {
	if !u.GetComplete() || len(d.bridges) == 0 {
		return u
	}
	u = proto.CloneOf(u)
	for _, id := range sortedKeys(d.bridges) {
		u.Networks = append(u.Networks, d.bridges[id].record())
	}
	for _, id := range sortedKeys(d.state.Leases) {
		l := d.state.Leases[id]
		for _, o := range l.Overlays {
			if d.bridges[o.NetworkID] != nil {
				u.Endpoints = append(u.Endpoints, d.bridgeEndpoint(id, l, o))
			}
		}
	}
	return u
}

// withoutBridges removes node-local networks and their endpoints from u.
func withoutBridges(u *skepv1.NetworkUpdate) *skepv1.NetworkUpdate {
	own := map[string]bool{}
	for _, n := range u.GetNetworks() {
		own[n.GetId()] = isBridge(n)
	}
	u.Networks = slices.DeleteFunc(u.Networks, isBridge)
	u.Endpoints = slices.DeleteFunc(u.Endpoints, func(e *skepv1.OverlayEndpoint) bool { return own[e.GetKey().GetNetworkId()] })
	return u
}

// ensureBridgeNetwork creates or repairs the bridge of a node-local network. Callers hold mu.
func (d *Dataplane) ensureBridgeNetwork(f *kernel.Switch, n *skepv1.OverlayNetwork, x *kernel.Report) error {
	vni := n.GetSubnets()[0].GetVni()
	if d.behindParent(n.GetId()) != nil {
		f.Links[vni] = kernel.Segment{}
		return nil
	}
	link, err := f.EnsureBridge(vni, d.insideMTU(n, 0), x, "network "+n.GetName())
	if err != nil || link == nil {
		return err
	}
	f.Links[vni] = kernel.Segment{Bridge: link.Attrs().Index}
	return nil
}

func (d *Dataplane) bridgesPath() string { return d.lasting.path + ".networks" }

// saveBridges writes the networks of this node. Callers hold mu.
func (d *Dataplane) saveBridges() error {
	data, err := json.Marshal(d.bridges)
	if err != nil {
		return fmt.Errorf("write networks: %w", err)
	}
	return atomicfile.Write(d.bridgesPath(), data, 0o600)
}

// loadBridges reads the node-local networks and frees the addresses that no container holds. Callers hold mu.
func (d *Dataplane) loadBridges() error {
	var kept map[string]*bridge
	known, err := d.read(d.bridgesPath(), &kept)
	if err != nil {
		return err
	}
	d.bridges = map[string]*bridge{}
	if known && kept != nil {
		maps.DeleteFunc(kept, func(_ string, b *bridge) bool { return b == nil })
		d.bridges = kept
	}
	d.observeBridges()
	for _, b := range d.bridges {
		if b.Addresses == nil {
			b.Addresses = map[string]netip.Addr{}
		}
		for id := range maps.Clone(b.Addresses) {
			if _, leased := d.state.Leases[id]; !leased {
				b.free(id)
			}
		}
		if b.ofSwarm() && len(b.Addresses) == 0 {
			delete(d.bridges, b.ID)
			continue
		}
		d.know(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{b.record()}})
	}
	for id, l := range d.state.Leases {
		d.announce(id, l)
	}
	return nil
}

// observeBridges reconstructs the node-local networks that have containers but are missing from the state file.
// Anything that the leases do not record, such as labels, is lost. Callers hold mu.
func (d *Dataplane) observeBridges() {
	for _, id := range sortedKeys(d.state.Leases) {
		l := d.state.Leases[id]
		for _, o := range l.Overlays {
			if len(o.NetworkID) != bridgeIDLen || !o.Address.Addr().Is4() {
				continue // a swarm network
			}
			b := d.bridges[o.NetworkID]
			if b == nil {
				subnet := o.Address.Masked()
				b = &bridge{ID: o.NetworkID, Name: o.Name, Created: time.Now().UTC(), Subnet: subnet, Gateway: subnet.Addr().Next(), VNI: d.freeVNI(), Addresses: map[string]netip.Addr{}}
				d.bridges[b.ID] = b
				d.cfg.Log.Warn("network of this node was made anew from what its containers have", slog.String("network", b.Name), slog.String("subnet", subnet.String()))
			}
			b.Internal = b.Internal || !l.Addr.IsValid() && b.Parent == "" // no external connectivity
			if _, held := b.Addresses[id]; !held {
				if b.Addresses == nil {
					b.Addresses = map[string]netip.Addr{}
				}
				b.Addresses[id] = o.Address.Addr()
			}
		}
	}
}
