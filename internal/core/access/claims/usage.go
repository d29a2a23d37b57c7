package claims

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// This file divides the addresses of a shared network among tenants. Each counts with what it claims or with what it
// holds, whichever is more: tasks keep their addresses until they have stopped, whatever their service's spec says by
// then. Admission (Shortage) and the allocator (MayTake) both keep the sum within the size of the network.

// usage is that of the IPv4 addresses of one network.
type usage struct {
	// size excludes the addresses of nodes and of standalone containers.
	size    int64
	tenants map[string]*share
	// shortages are the results of Shortage, by tenant.
	shortages map[string]int64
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
	if _, known := u.shortages[tenant]; !known {
		u.shortages[tenant] = u.shortage(tenant)
	}
	return u.shortages[tenant]
}

func (u *usage) shortage(tenant string) int64 {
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
	own := t.shareOf(n, service)
	if own.held+own.taken < own.claimed {
		return true
	}
	left, contested := t.usageOf(n).left(tenant)
	return !contested || own.held+own.taken < left
}

// Take counts an address that the service with a name has got since the table's snapshot.
func (t *Table) Take(n *api.Network, service string) {
	if !netspec.Shared(n) || len(t.owners.Stacks()) == 0 {
		return
	}
	t.shareOf(n, service).taken++
	if u := t.usages[n.GetId()]; u != nil {
		u.of(t.owners.Tenant(service)).held++
		clear(u.shortages)
	}
}

// ownShare is a tenant's share in the table's snapshot, and the number of addresses that it has taken since.
type ownShare struct {
	share

	taken int64
}

// shareOf returns the share of the tenant of the service with a name, and reads nothing of other tenants. Without a
// tenant, only taken is set.
func (t *Table) shareOf(n *api.Network, service string) *ownShare {
	tenant := t.owners.Tenant(service)
	if own := t.ownShares[n.GetId()][tenant]; own != nil {
		return own
	}
	if t.ownShares[n.GetId()] == nil {
		t.ownShares[n.GetId()] = map[string]*ownShare{}
	}
	own := new(ownShare)
	t.ownShares[n.GetId()][tenant] = own
	if tenant == "" {
		return own
	}
	for _, stack := range stackname.Keys(append([]string{t.owners.Stack(service)}, t.owners.Team(service).GetStacks()...)) {
		isOwn := func(name string) bool { return t.owners.Stack(name) == stack && t.owners.Tenant(name) == tenant }
		for o := range t.s.WithNamePrefix(model.Services, stack+"_") {
			if v, ok := o.(*api.Service); ok && isOwn(model.NameOf(v)) {
				t.addService(&own.share, n, v)
			}
		}
		for task := range t.s.TasksOnSharedNetwork(n.GetId(), stack+"_") {
			if task.GetServiceId() != "" && isOwn(task.GetServiceAnnotations().GetName()) {
				own.held++
			}
		}
	}
	return own
}

// addService adds the claims and the virtual IP of a service in a network to a share. It reports whether the routers reach
// the service there.
func (t *Table) addService(own *share, n *api.Network, service *api.Service) (routed bool) {
	for _, c := range t.storedAddresses(service) {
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
	return routed
}

// usageOf returns the usage of a shared network.
func (t *Table) usageOf(n *api.Network) *usage {
	if u := t.usages[n.GetId()]; u != nil {
		return u
	}
	u := &usage{size: capacity(n), tenants: map[string]*share{}, shortages: map[string]int64{}}
	t.usages[n.GetId()] = u
	routed := false
	for _, service := range t.s.ServicesOnNetwork(n) {
		routed = t.addService(u.of(t.owners.Tenant(model.NameOf(service))), n, service) || routed
	}
	for tenant, own := range t.ownShares[n.GetId()] {
		if own.taken > 0 {
			u.of(tenant).held += own.taken
		}
	}
	for task := range t.s.TasksOnSharedNetwork(n.GetId(), "") {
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
