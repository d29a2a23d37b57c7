package claims

import (
	"cmp"
	"math"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// addresses returns the claims of a service of a snapshot in shared networks. They suffice for its spec, and for the one
// that it may be rolled back to.
func (t *Table) addresses(s *store.Snapshot, service *api.Service) []Claim {
	list := t.specAddresses(service, service.GetSpec())
	if service.GetPreviousSpec() == nil {
		return list
	}
	previous := t.specAddresses(service, autoscale.Keep(service.GetSpec(), service.GetPreviousSpec()))
	if slices.EqualFunc(list, previous, sameAmount) || rollbackTarget(s, service) == nil { // the latter decodes a record
		return list
	}
	for _, c := range previous {
		switch i := slices.IndexFunc(list, func(o Claim) bool { return o.Kind == Addresses && o.Network == c.Network }); {
		case c.Kind != Addresses:
		case i < 0:
			list = append(list, c)
		default:
			list[i] = list[i].covering(c)
		}
	}
	return list
}

// sameAmount reports whether two claims need as many addresses in the same network.
func sameAmount(a, b Claim) bool {
	return a.Kind == b.Kind && a.Network == b.Network && a.Count == b.Count && a.surge == b.surge && a.routed == b.routed
}

// storedAddresses is addresses for a service of the table's snapshot. The table owns the result.
func (t *Table) storedAddresses(service *api.Service) []Claim {
	list, known := t.addressClaims[service]
	if !known {
		list = t.addresses(t.s, service)
	}
	if !known && len(list) > 0 {
		t.addressClaims[service] = list
	}
	return list
}

// covering returns a claim of addresses that suffices for both c and o.
func (c Claim) covering(o Claim) Claim {
	steady := max(c.Count-c.surge, o.Count-o.surge)
	c.Count, c.routed = max(c.Count, o.Count), c.routed || o.routed
	c.surge = c.Count - steady
	return c
}

// specAddresses returns the claims of one spec: a virtual IP, and an address for each task, including those that an update
// starts before it stops others.
func (t *Table) specAddresses(service *api.Service, spec *api.ServiceSpec) (list []Claim) {
	var networks []*api.Network
	for _, a := range model.NetworksOf(spec) {
		if n := t.sharedNetwork(a.GetTarget()); n != nil && !slices.Contains(networks, n) {
			networks = append(networks, n)
			for _, address := range a.GetAddresses() {
				list = append(list, Claim{Kind: FixedAddress, Name: address, Holder: service, Network: n})
			}
		}
	}
	if model.PublishesIngress(spec) {
		if n := t.s.IngressNetwork(); n != nil {
			networks = append(networks, n)
		}
	}
	for _, n := range networks {
		tasks := quotas.TasksOf(t.s, spec)
		c := Claim{Kind: Addresses, Name: model.NameOf(n), Holder: service, Network: n, surge: surge(spec, tasks)}
		c.Count = tasks + c.surge
		if spec.GetEndpoint().GetMode() == api.EndpointSpec_VIP {
			c.Count++
		}
		site := &api.Service{Spec: spec}
		c.routed = routes.Labeled(site) && routes.NetworkOf(t.s, site) == n
		list = append(list, c)
	}
	return list
}

// sharedNetwork returns the network with an ID if it is shared, and otherwise nil.
func (t *Table) sharedNetwork(id string) *api.Network {
	if _, known := t.shared[id]; !known {
		t.shared[id] = nil
		if n := t.s.Network(id); netspec.Shared(n) {
			t.shared[id] = n
		}
	}
	return t.shared[id]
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
	if canary, ok := workload.CanaryOf(spec.GetAnnotations()); ok {
		most = max(most, int64(canary.Of(int(tasks))))
	}
	return min(most, tasks)
}
