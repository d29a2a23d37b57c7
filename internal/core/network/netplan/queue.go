package netplan

import (
	"cmp"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// Queue holds the updates of one stream that a node has yet to apply, and merges them, so that a burst takes one pass
// over the node's containers. The zero value is empty. It is not safe for concurrent use.
type Queue struct {
	updates []*skepv1.NetworkUpdate
	// addrs has the addresses of all endpoints as of the last update, and freed those that the last update takes away.
	addrs map[Key][]netip.Addr
	freed set[addrKey]
}

// Push appends an update, which the queue owns from then on.
func (q *Queue) Push(u *skepv1.NetworkUpdate) {
	last := len(q.updates) - 1
	if last >= 0 && mergeable(q.updates[last]) && mergeable(u) && !q.reuses(u) {
		mergeUpdates(q.updates[last], u)
	} else {
		q.updates, q.freed = append(q.updates, u), set[addrKey]{}
	}
	q.follow(u)
}

// Pop removes the oldest update and returns it, or nil.
func (q *Queue) Pop() *skepv1.NetworkUpdate {
	if len(q.updates) == 0 {
		return nil
	}
	u := q.updates[0]
	q.updates = slices.Delete(q.updates, 0, 1)
	return u
}

// Len returns the number of updates, after merging.
func (q *Queue) Len() int { return len(q.updates) }

// reuses reports whether u assigns an address that the last update frees. If the two were merged, the address would
// never be free, and the connections of its former owner would stay open.
func (q *Queue) reuses(u *skepv1.NetworkUpdate) bool {
	for _, e := range u.GetEndpoints() {
		for _, text := range e.GetAddresses() {
			if _, freed := q.freed[addrKey{e.GetKey().GetNetworkId(), prefixAddr(text)}]; freed {
				return true
			}
		}
	}
	return false
}

// follow updates addrs and freed.
func (q *Queue) follow(u *skepv1.NetworkUpdate) {
	if q.addrs == nil || u.GetComplete() {
		q.addrs = map[Key][]netip.Addr{}
	}
	assign := func(k Key, now []netip.Addr) {
		for _, a := range q.addrs[k] {
			if !slices.Contains(now, a) {
				q.freed[addrKey{k.Network, a}] = struct{}{}
			}
		}
		q.addrs[k] = now
		if now == nil {
			delete(q.addrs, k)
		}
	}
	for _, id := range u.GetRemovedNetworks() {
		for k := range q.addrs {
			if k.Network == id {
				assign(k, nil)
			}
		}
	}
	for _, k := range u.GetRemovedEndpoints() {
		assign(keyOf(k), nil)
	}
	for _, e := range u.GetEndpoints() {
		var now []netip.Addr
		for _, text := range e.GetAddresses() {
			now = append(now, prefixAddr(text))
		}
		assign(keyOf(e.GetKey()), now)
	}
}

// mergeable reports whether an update has only the fields that mergeUpdates knows. The others are rare, or must see the
// state exactly as of their update: a check has its digest, and keys are rotated in steps.
func mergeable(u *skepv1.NetworkUpdate) bool {
	return hasOnly(u, "version", "endpoints", "removed_endpoints", "services", "removed_services", "policies", "removed_policies",
		"withdrawn", "draining", "routed", "router") && hasOnly(u.GetRouter(), "services", "removed_services")
}

func hasOnly(m protoreflect.ProtoMessage, fields ...protoreflect.Name) bool {
	only := true
	m.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		only = slices.Contains(fields, f.Name())
		return only
	})
	return only
}

// mergeUpdates changes u to have the effect of u followed by next.
func mergeUpdates(u, next *skepv1.NetworkUpdate) {
	id := func(id string) string { return id }
	u.Version, u.Routed = next.GetVersion(), cmp.Or(next.GetRouted(), u.GetRouted())
	u.Withdrawn, u.Draining = append(u.Withdrawn, next.GetWithdrawn()...), append(u.Draining, next.GetDraining()...)
	mergeRecords(&u.Endpoints, &u.RemovedEndpoints, next.GetEndpoints(), next.GetRemovedEndpoints(),
		func(e *skepv1.OverlayEndpoint) Key { return keyOf(e.GetKey()) }, keyOf)
	mergeRecords(&u.Services, &u.RemovedServices, next.GetServices(), next.GetRemovedServices(), (*skepv1.BalancedService).GetId, id)
	mergeRecords(&u.Policies, &u.RemovedPolicies, next.GetPolicies(), next.GetRemovedPolicies(), (*skepv1.ServicePolicy).GetServiceId, id)
	if more := next.GetRouter(); more != nil {
		r := cmp.Or(u.GetRouter(), new(skepv1.RouterUpdate))
		mergeRecords(&r.Services, &r.RemovedServices, more.GetServices(), more.GetRemovedServices(), (*skepv1.RoutedService).GetId, id)
		u.Router = r
	}
}

// mergeRecords adds later records and removals to earlier ones, and drops those that they supersede.
func mergeRecords[V, R any, K comparable](records *[]V, removals *[]R, later []V, laterRemovals []R, key func(V) K, removed func(R) K) {
	superseded := set[K]{}
	for _, v := range later {
		superseded[key(v)] = struct{}{}
	}
	for _, r := range laterRemovals {
		superseded[removed(r)] = struct{}{}
	}
	*records = append(slices.DeleteFunc(*records, func(v V) bool { _, drop := superseded[key(v)]; return drop }), later...)
	*removals = append(slices.DeleteFunc(*removals, func(r R) bool { _, drop := superseded[removed(r)]; return drop }), laterRemovals...)
}
