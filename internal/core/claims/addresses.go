package claims

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/limits"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// addresses returns the claims of a service in shared networks: its virtual IP, and an address for each task, including
// those that an update starts before it stops others.
func (t *Table) addresses(service *api.Service) (list []Claim) {
	spec := service.GetSpec()
	var networks []*api.Network
	for _, a := range model.NetworksOf(spec) {
		if n := t.s.Network(a.GetTarget()); netspec.Shared(n) && !slices.Contains(networks, n) {
			networks = append(networks, n)
			for _, address := range a.GetAddresses() {
				list = append(list, Claim{Kind: FixedAddress, Name: address, Holder: service, Network: n})
			}
		}
	}
	if model.PublishesIngress(spec) {
		if n := IngressNetwork(t.s); n != nil {
			networks = append(networks, n)
		}
	}
	for _, n := range networks {
		tasks := limits.TasksOf(t.s, spec)
		c := Claim{Kind: Addresses, Name: model.NameOf(n), Holder: service, Network: n, surge: surge(spec, tasks)}
		if c.Count = tasks + c.surge; spec.GetEndpoint().GetMode() == api.EndpointSpec_VIP {
			c.Count++
		}
		list = append(list, c)
	}
	return list
}

// surge returns how many new tasks an update or a rollback may have beside the old ones.
func surge(spec *api.ServiceSpec, tasks int64) (most int64) {
	if model.IsJob(spec) {
		return 0
	}
	for _, config := range []*api.UpdateConfig{spec.GetUpdate(), spec.GetRollback()} {
		batch := int64(1)
		if config != nil {
			batch = cmp.Or(int64(min(config.GetParallelism(), math.MaxInt32)), tasks)
		}
		most = max(most, batch)
	}
	if canary, ok := model.CanaryOf(spec.GetAnnotations()); ok {
		most = max(most, int64(canary.Of(int(tasks))))
	}
	return min(most, tasks)
}

// Shortage returns how many more addresses are claimed in the network of a claim than it has. As long as no other
// tenant uses the network, those for updates do not count: an update can then take the addresses of the old tasks.
func (t *Table) Shortage(c Claim) int64 {
	if c.Kind != Addresses {
		return 0
	}
	size := capacity(c.Network)
	if size == 0 {
		return 0
	}
	if t.demands == nil {
		t.readDemands()
	}
	d := t.demands[c.Network.GetId()]
	if !slices.ContainsFunc(d.tenants, func(tenant string) bool { return tenant != t.tenant(c) }) {
		d.claimed -= d.forUpdates
	}
	return max(0, d.claimed-size)
}

// demand is what services and nodes claim in one network.
type demand struct {
	claimed, forUpdates int64
	tenants             []string
}

func (t *Table) readDemands() {
	t.demands = map[string]demand{}
	for service := range t.s.Services() {
		for _, c := range t.addresses(service) {
			if c.Kind != Addresses {
				continue
			}
			d := t.demands[c.Network.GetId()]
			d.claimed, d.forUpdates = d.claimed+c.Count, d.forUpdates+c.surge
			if tenant := t.tenant(c); !slices.Contains(d.tenants, tenant) {
				d.tenants = append(d.tenants, tenant)
			}
			t.demands[c.Network.GetId()] = d
		}
	}
	for n := range t.s.Nodes() {
		for _, a := range n.GetAttachments() { // one for each network
			d := t.demands[a.GetNetwork().GetId()]
			d.claimed++
			t.demands[a.GetNetwork().GetId()] = d
		}
	}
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

// IngressNetwork returns the network of the routing mesh, or nil.
func IngressNetwork(s *store.Snapshot) *api.Network {
	for n := range s.Networks() {
		if model.Ingress(n) {
			return n
		}
	}
	return nil
}
