package manager

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// routers tracks the networks in which the HTTPS routers need an address.
type routers struct {
	enabled bool
	routing func(*api.Node) bool
	// networks holds network IDs by service ID. A removed service stays until its tasks have ended.
	networks map[string][]string
	// users counts the services of each network.
	users map[string]int
}

func newRouters(s *store.Snapshot) *routers {
	settings := routes.Settings().Get(s)
	r := &routers{
		enabled: settings.GetEnabled(), routing: routes.Routing(settings), networks: map[string][]string{}, users: map[string]int{},
	}
	for service := range s.Services() {
		r.putService(s, service.GetId())
	}
	return r
}

// putService updates the networks of a service, and reports whether that changes those in which routers need an address.
func (r *routers) putService(s *store.Snapshot, id string) (changed bool) {
	var next []string
	if service := s.Service(id); r.enabled && (routes.Labeled(service) || service == nil && r.networks[id] != nil) {
		next = routes.Networks(s, id)
	}
	for _, network := range next {
		r.users[network]++
		changed = changed || r.users[network] == 1
	}
	for _, network := range r.networks[id] {
		r.users[network]--
		if r.users[network] == 0 {
			delete(r.users, network)
			changed = true
		}
	}
	if delete(r.networks, id); len(next) > 0 {
		r.networks[id] = next
	}
	return changed
}

// note applies an event, and reports whether the addresses of all routing nodes must be reconciled.
func (r *routers) note(e model.Event, s *store.Snapshot) bool {
	switch o := cmp.Or(e.New, e.Old).(type) {
	case *api.Resource:
		if o.GetKind() == model.HTTPSKind {
			*r = *newRouters(s)
			return true
		}
	case *api.Service:
		return r.putService(s, o.GetId())
	case *api.Task:
		return r.networks[o.GetServiceId()] != nil && r.putService(s, o.GetServiceId())
	case *api.Network: // it has been allocated or removed
		return r.users[o.GetId()] > 0
	}
	return false
}

// all returns the sorted IDs of the networks in which a routing node needs an address.
func (r *routers) all() []string { return slices.Sorted(maps.Keys(r.users)) }
