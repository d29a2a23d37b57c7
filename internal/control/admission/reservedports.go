package admission

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// checkReservedPorts refuses a service that begins to publish one of the swarm's own ports, or too many. A service that
// was stored with such ports can still be changed. old is nil for a new service.
func checkReservedPorts(ctx context.Context, s *store.Snapshot, old, service *api.Service) error {
	count := len(service.GetSpec().GetEndpoint().GetPorts())
	if count > max(portrange.Limit, len(old.GetSpec().GetEndpoint().GetPorts())) && !restores(ctx) {
		return model.Invalidf("service %s publishes %d ports, and the limit is %d: publish a smaller range, or use the network host",
			model.NameOf(service), count, portrange.Limit)
	}
	before := map[ports.Port]bool{}
	for _, p := range ports.Published(old) {
		before[p] = true
	}
	added := slices.DeleteFunc(ports.Published(service), func(p ports.Port) bool { return before[p] })
	if len(added) == 0 {
		return nil
	}
	for _, c := range ports.Reserved(s).Conflicts(service) {
		if slices.Contains(added, c.Port) {
			return model.Invalidf("service %s: %s", service.GetSpec().GetAnnotations().GetName(), c)
		}
	}
	return checkUIPorts(ctx, s, service, added)
}

// checkUIPorts lets only admins add a port at which a service could answer for the name of the web UI.
func checkUIPorts(ctx context.Context, s *store.Snapshot, service *api.Service, added []ports.Port) error {
	for _, port := range ports.OfUI(s) {
		if !slices.Contains(added, port) {
			continue
		}
		if access, err := users.AccessOf(s, wire.PrincipalOf(ctx)); err != nil || access.Role >= users.Admin {
			return err
		}
		return model.Errorf(model.Denied, "service %s: only an admin may publish port %s while the web UI has a name: "+
			"use the label skep.https, or publish another port", model.NameOf(service), port)
	}
	return nil
}

// CheckUsersPort refuses a new port for the users' API that a service publishes: managers would take it from the
// service.
func CheckUsersPort(s *store.Snapshot, number uint32) error {
	port := ports.TCP(number)
	if number == 0 || ports.Reserved(s)[port] != "" {
		return nil
	}
	for service := range s.Whole().Services() {
		if slices.Contains(ports.Published(service), port) {
			return model.Invalidf("port %s is published by %s: choose another --port", port, nameIn(s, service))
		}
	}
	return nil
}
