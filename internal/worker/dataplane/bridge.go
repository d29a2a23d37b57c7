package dataplane

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"google.golang.org/protobuf/proto"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// CreateBridge implements runtime.Bridges.
func (d *Dataplane) CreateBridge(_ context.Context, req network.CreateRequest) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.localNets.Create(req)
}

// RemoveBridge implements runtime.Bridges.
func (d *Dataplane) RemoveBridge(_ context.Context, id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.localNets.Remove(id, func(container string) string { return strings.TrimPrefix(d.state.Leases[container].Name, "/") })
}

// ListBridges implements runtime.Bridges.
func (d *Dataplane) ListBridges() []network.Network {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.localNets.List()
}

// Bridge implements runtime.Bridges.
func (d *Dataplane) Bridge(o runtime.OverlayRequest) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.localNets.Resolves(o)
}

// BridgeWarning describes a requested subnet of a bridge network that overlaps one of this host; empty if none does.
func (d *Dataplane) BridgeWarning(req network.CreateRequest) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.localNets.OverlapWarning(req)
}

// openLocalNetworks loads the node-local networks and adds them and their endpoints to the desired state. Callers hold
// mu and have loaded the leases.
func (d *Dataplane) openLocalNetworks() (err error) {
	members := map[string]localnet.Member{}
	for id, l := range d.state.Leases {
		members[id] = l.member()
	}
	d.localNets, err = localnet.Open(localnet.Config{
		PathPrefix: d.leasesPath(), Host: d.host, Log: d.cfg.Log, Changed: d.mergeLocal,
		Defaults: func() localnet.Defaults {
			return localnet.Defaults{
				Pools: d.settings.Pools, Options: d.settings.BridgeOptions, Taken: d.state.Address.Masked(), Avoid: d.swarmSubnets(),
			}
		},
	}, members)
	if err != nil {
		return err
	}
	for id, l := range d.state.Leases {
		d.registerEndpoints(id, l)
	}
	return nil
}

// member describes a lease's networks to package localnet.
func (l lease) member() localnet.Member {
	return localnet.Member{Networks: l.Overlays, OnDefault: l.Addr.IsValid(), DefaultPriority: l.Local.GwPriority}
}

// prepareNetworks allocates a container's addresses in node-local networks and waits for its swarm networks.
func (d *Dataplane) prepareNetworks(ctx context.Context, req *runtime.SandboxRequest) error {
	d.mu.Lock()
	var err error
	req.Overlays, err = d.localNets.Allocate(req.ContainerID, req.Overlays)
	d.keepAdoptedIPv6(req)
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
	return errors.Join(err, d.localNets.Release(req.ContainerID, fresh))
}

// registerEndpoints adds a container's endpoints in node-local networks to the desired state. Callers hold mu.
func (d *Dataplane) registerEndpoints(id string, l lease) {
	if list := d.localEndpoints(id, l); len(list) > 0 {
		d.mergeLocal(&skepv1.NetworkUpdate{Endpoints: list})
	}
}

// localEndpoints returns a container's endpoints in node-local networks. Callers hold mu.
func (d *Dataplane) localEndpoints(id string, l lease) []*skepv1.OverlayEndpoint {
	var out []*skepv1.OverlayEndpoint
	for _, o := range l.Overlays {
		if !d.localNets.Has(o.NetworkID) {
			continue
		}
		e := &skepv1.OverlayEndpoint{
			Key: &skepv1.EndpointKey{NetworkId: o.NetworkID, TaskId: id}, Name: strings.TrimPrefix(l.Name, "/"),
			NodeId: d.want.Node().GetId(), Addresses: []string{o.Address.String()}, Aliases: o.Aliases, Routable: true,
		}
		if o.Address6.IsValid() {
			e.Addresses = append(e.Addresses, o.Address6.String())
		}
		out = append(out, e)
	}
	return out
}

// mergeLocal merges a node-local update into the desired state and DNS. Callers hold mu.
func (d *Dataplane) mergeLocal(u *skepv1.NetworkUpdate) {
	u.Version = d.want.Version()
	d.names.Merge(d.want.Merge(u))
}

// withBridges adds node-local networks and endpoints to a complete update from the managers, which omits them.
// Callers hold mu.
func (d *Dataplane) withBridges(u *skepv1.NetworkUpdate) *skepv1.NetworkUpdate {
	if !u.GetComplete() {
		return u
	}
	records := d.localNets.Records()
	if len(records) == 0 {
		return u
	}
	u = proto.CloneOf(u)
	u.Networks = append(u.Networks, records...)
	for _, id := range sortedKeys(d.state.Leases) {
		u.Endpoints = append(u.Endpoints, d.localEndpoints(id, d.state.Leases[id])...)
	}
	return u
}

// withoutBridges removes node-local networks and their endpoints from u.
func withoutBridges(u *skepv1.NetworkUpdate) *skepv1.NetworkUpdate {
	own := map[string]bool{}
	for _, n := range u.GetNetworks() {
		own[n.GetId()] = localnet.IsLocal(n)
	}
	u.Networks = slices.DeleteFunc(u.Networks, localnet.IsLocal)
	u.Endpoints = slices.DeleteFunc(u.Endpoints, func(e *skepv1.OverlayEndpoint) bool { return own[e.GetKey().GetNetworkId()] })
	return u
}

// ensureBridgeNetwork creates or repairs the bridge of a node-local network. Callers hold mu.
func (d *Dataplane) ensureBridgeNetwork(f *kernel.Switch, n *skepv1.OverlayNetwork, x *kernel.Report) error {
	vni := n.GetSubnets()[0].GetVni()
	if d.localNets.HasParent(n.GetId()) {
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
