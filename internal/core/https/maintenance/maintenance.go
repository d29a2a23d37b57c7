// Package maintenance defines the record that keeps the routes of a stack in maintenance, and validates what users put
// into it. It reads immutable snapshots and keeps no state.
//
// The record belongs to no service, so deployments, rollbacks and the removal of the stack leave it alone. Package
// core/https/routemap sends it to the routers.
package maintenance

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// maxRanges bounds the allowed address ranges, which routers search for every request.
	maxRanges = 100
	// maxNamed bounds the nodes or address ranges in a sentence.
	maxNamed = 8
)

// Records returns the records of the stacks that are in maintenance, by stack.
func Records() store.Collection[*skepv1.StackMaintenance] {
	return store.Collection[*skepv1.StackMaintenance]{Kind: model.MaintenanceKind, Description: "a stack whose routes are in maintenance"}
}

// IsOn reports whether a stack in the snapshot's scope is in maintenance.
func IsOn(s *store.Snapshot, stack string) bool { return Records().Resource(s, stack) != nil }

// Of returns the record of a stack without the content of its page, or nil.
func Of(s *store.Snapshot, stack string) *skepv1.StackMaintenance {
	m := Records().Get(s, stack)
	if m != nil {
		m.Page = nil
	}
	return m
}

// New returns the record for a request, without its time and author.
func New(req *skepv1.SetMaintenanceRequest) (*skepv1.StackMaintenance, error) {
	m := &skepv1.StackMaintenance{Stack: req.GetStack()}
	if len(req.GetAllow()) > maxRanges {
		return nil, model.Invalidf("--allow: there may be at most %d addresses or ranges: join them into larger ranges", maxRanges)
	}
	for _, text := range req.GetAllow() {
		prefix, err := routes.ParseRange(text)
		if err != nil {
			return nil, model.Invalidf("--allow: %v", err)
		}
		m.Allow = append(m.Allow, prefix.String())
	}
	slices.Sort(m.GetAllow())
	m.Allow = slices.Compact(m.GetAllow())
	if len(req.GetPage()) == 0 {
		return m, nil
	}
	var err error
	m.Page, m.PageType, err = readPage(req.GetPage())
	return m, err
}

// Services returns the services in the snapshot's scope to which the maintenance of a stack applies. As for the use of
// host names, a label alone does not make a service part of a stack.
func Services(s *store.Snapshot, stack string) (list []*api.Service) {
	owners := teams.Of(s)
	for service := range s.Services() {
		if stackname.Same(owners.StackOf(service.GetSpec().GetAnnotations()), stack) {
			list = append(list, service)
		}
	}
	return list
}

// URLs returns those of the routes that routers serve for some services, sorted.
func URLs(s *store.Snapshot, services []*api.Service) (list []string) {
	settings := routes.Settings().Get(s)
	if !settings.GetEnabled() {
		return nil
	}
	for _, site := range routes.SitesOf(s, services...) {
		for _, r := range site.Routes {
			list = append(list, routes.URL(settings, r))
		}
	}
	slices.Sort(list)
	return list
}

// OpenPorts describes the published ports of services, sorted.
func OpenPorts(services []*api.Service) (list []string) {
	for _, service := range services {
		published := service.GetEndpoint().GetPorts()
		if len(published) == 0 { // they are not allocated yet
			published = service.GetSpec().GetEndpoint().GetPorts()
		}
		for _, r := range ports.Ranges(published, nil) {
			number := r.Published()
			if r.First.GetPublishedPort() == 0 {
				number = "any"
			}
			list = append(list, fmt.Sprintf("%s->%s (%s)", number, r.Targets(), model.NameOf(service)))
		}
	}
	slices.Sort(list)
	return list
}

// Describe says what the routes of a stack do during its maintenance, and how that ends.
func Describe(m *skepv1.StackMaintenance) string {
	except := ""
	if len(m.GetAllow()) > 0 {
		except = ", except to " + phrase.First(maxNamed, m.GetAllow())
	}
	return fmt.Sprintf("stack %s is in maintenance: its routes respond with 503%s. End that with `skep maintenance off %[1]s`",
		m.GetStack(), except)
}

// OlderRouters says which routing nodes lack maintenance pages, and what they do instead. It returns "" if there is none.
func OlderRouters(s *store.Snapshot) string {
	var names []string
	routing := routes.Routing(routes.Settings().Get(s))
	for n := range s.Nodes() {
		if routing(n) && feature.LevelOf(n.GetDescription()) < feature.LevelNewest {
			names = append(names, model.NodeName(n))
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("Skep on %s is older than %s: there, all clients wait 10 seconds for a 503 without the page, even allowed ones. "+
		"Upgrade with `skep nodes upgrade`", phrase.First(maxNamed, names), feature.NewestVersion)
}

// Unconfirmed returns the error for a change that some routers have not confirmed, or nil.
func Unconfirmed(resp *skepv1.SetMaintenanceResponse) error {
	if len(resp.GetUnconfirmedNodes()) == 0 {
		return nil
	}
	return model.Errorf(model.Precondition, "the change is stored, but visitors may not see it on %s, where the router has not confirmed it: "+
		"check `skep status`, and repeat the change to wait again", phrase.First(maxNamed, resp.GetUnconfirmedNodes()))
}
