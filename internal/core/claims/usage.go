package claims

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/netspec"
	"github.com/skep-dev/skep/internal/core/routes"
)

// This file divides the addresses of a shared network among tenants. Each counts with what it claims or with what it
// holds, whichever is more: tasks keep their addresses until they have stopped, whatever their service's spec says by
// then. Admission (Shortage) and the allocator (MayTake) both keep the sum within the size of the network.

// usage is that of the IPv4 addresses of one network.
type usage struct {
	// size excludes the addresses of nodes and of standalone containers.
	size    int64
	tenants map[string]*share
}

// share is one tenant's part of a usage. forUpdates is included in claimed.
type share struct{ claimed, forUpdates, held int64 }

func (u *usage) of(tenant string) *share {
	if u.tenants[tenant] == nil {
		u.tenants[tenant] = new(share)
	}
	return u.tenants[tenant]
}

// left returns how many addresses the other tenants leave to one, and whether any of them has a claim.
func (u *usage) left(tenant string) (n int64, contested bool) {
	n = u.size
	for name, other := range u.tenants {
		if name != tenant {
			n, contested = n-max(other.claimed, other.held), contested || other.claimed > 0
		}
	}
	return n, contested
}

// Shortage returns how many more addresses are needed in the network of a claim than it has. As long as no other
// tenant has a claim there, those for updates do not count: an update can then take the addresses of the old tasks.
func (t *Table) Shortage(c Claim) int64 {
	if c.Kind != Addresses || capacity(c.Network) == 0 {
		return 0
	}
	u, tenant := t.usageOf(c.Network), t.tenant(c)
	own := u.of(tenant)
	left, contested := u.left(tenant)
	if !contested {
		return max(0, own.claimed-own.forUpdates-left)
	}
	return max(0, max(own.claimed, own.held)-left)
}

// MayTake reports whether the service with a name may get another address in a network: its tenant has claimed it, or no
// other tenant has. A service without an owner is an admin's, and may take any.
func (t *Table) MayTake(n *api.Network, service string) bool {
	tenant := t.owners.Tenant(service)
	if tenant == "" || !netspec.Shared(n) || capacity(n) == 0 {
		return true
	}
	u := t.usageOf(n)
	left, contested := u.left(tenant)
	return !contested || u.of(tenant).held < max(u.of(tenant).claimed, left)
}

// Take counts an address that the service with a name has got since the table's snapshot.
func (t *Table) Take(n *api.Network, service string) {
	if netspec.Shared(n) && len(t.owners.Stacks()) > 0 {
		t.usageOf(n).of(t.owners.Tenant(service)).held++
	}
}

// usageOf returns the usage of a shared network.
func (t *Table) usageOf(n *api.Network) *usage {
	if u := t.usages[n.GetId()]; u != nil {
		return u
	}
	u := &usage{size: capacity(n), tenants: map[string]*share{}}
	t.usages[n.GetId()] = u
	routed := false
	for _, service := range t.s.ServicesOnNetwork(n) {
		own := u.of(t.owners.Tenant(model.NameOf(service)))
		for _, c := range t.addresses(t.s, service) {
			if c.Kind == Addresses && c.Network.GetId() == n.GetId() {
				own.claimed, own.forUpdates = own.claimed+c.Count, own.forUpdates+c.surge
				routed = routed || c.routed
			}
		}
		if slices.ContainsFunc(service.GetEndpoint().GetVirtualIps(), func(vip *api.Endpoint_VirtualIP) bool {
			return vip.GetNetworkId() == n.GetId() && vip.GetAddr() != ""
		}) {
			own.held++
		}
	}
	for task := range t.s.TasksOnSharedNetwork(n.GetId()) {
		if task.GetServiceId() == "" {
			u.size--
		} else {
			u.of(t.owners.Tenant(task.GetServiceAnnotations().GetName())).held++
		}
	}
	routing := routes.Routing(routes.Settings().Get(t.s))
	inNetwork := func(a *api.NetworkAttachment) bool { return a.GetNetwork().GetId() == n.GetId() }
	for node := range t.s.Nodes() {
		// A Docker Engine takes an address as soon as it gets a task in the network.
		engine := len(u.tenants) > 1 && model.Foreign(node.GetDescription()) && netspec.Unshared(n) == ""
		if engine || routed && routing(node) || slices.ContainsFunc(node.GetAttachments(), inNetwork) {
			u.size--
		}
	}
	return u
}

// capacity returns the number of IPv4 addresses that the leader can assign in a network, or 0 if it assigns none.
func capacity(n *api.Network) (size int64) {
	for _, c := range n.GetIpam().GetConfigs() {
		if p, err := netip.ParsePrefix(cmp.Or(c.GetRange(), c.GetSubnet())); err == nil && p.Addr().Is4() {
			size += max(0, 1<<(32-p.Bits())-3-int64(len(c.GetReserved()))) // without the first, the last and the gateway
		}
	}
	return size
}
