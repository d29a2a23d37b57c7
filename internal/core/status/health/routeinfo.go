package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// Routes describes the HTTPS routes in the scope of the input at a time.
func Routes(in Input, now time.Time) *skepv1.ListRoutesResponse {
	resp := describeSites(in, routes.Sites(in.State), now)
	resp.Grants = routes.Grants(in.State)
	if ui := newEvaluation(in, now).uiRoute(); ui != nil {
		resp.Routes = append(resp.Routes, ui)
		slices.SortFunc(resp.GetRoutes(), compareRoutes)
	}
	if !in.State.Scoped() {
		resp.Faults = append(resp.Faults, texts(uiOffline(in.State))...)
	}
	return resp
}

// RoutesOfStack is Routes for the services of a stack, without the grants and the web UI.
func RoutesOfStack(in Input, stack string, now time.Time) *skepv1.ListRoutesResponse {
	resp := describeSites(in, routes.SitesOf(in.State, slices.Collect(in.State.ServicesOfStack(stack))...), now)
	resp.Maintenance = maintenance.Of(in.State, stack)
	return resp
}

func describeSites(in Input, sites []routes.Site, now time.Time) *skepv1.ListRoutesResponse {
	e, settings := newEvaluation(in, now), routes.Settings().Get(in.State)
	resp := &skepv1.ListRoutesResponse{Enabled: settings.GetEnabled()}
	claims := routes.ServedHostsOf(in.State, sites)
	for _, site := range sites {
		for _, text := range e.siteFaults(site) {
			resp.Faults = append(resp.Faults, "service "+site.Name()+": "+text)
		}
		if !settings.GetEnabled() {
			continue
		}
		for _, r := range site.Routes {
			resp.Routes = append(resp.Routes, e.routeInfo(site, r, claims))
		}
		for _, host := range site.Redirects {
			resp.Routes = append(resp.Routes, e.redirectInfo(site, host, claims))
		}
	}
	slices.SortFunc(resp.GetRoutes(), compareRoutes)
	return resp
}

func compareRoutes(a, b *skepv1.RouteInfo) int {
	return cmp.Or(cmp.Compare(a.GetHost(), b.GetHost()), cmp.Compare(a.GetPath(), b.GetPath()))
}

func (e *evaluation) certificateOf(host string, claims []routes.ServedHost) *skepv1.CertificateStatus {
	i, _ := slices.BinarySearchFunc(claims, host, func(c routes.ServedHost, host string) int { return cmp.Compare(c.Host, host) })
	return certs.Status(e.State, claims[i], e.now)
}

func (e *evaluation) redirectInfo(site routes.Site, host string, claims []routes.ServedHost) *skepv1.RouteInfo {
	return &skepv1.RouteInfo{Host: host, Service: site.Name(), Redirect: site.Routes[0].GetHost(), Certificate: e.certificateOf(host, claims)}
}

func (e *evaluation) routeInfo(site routes.Site, r *skepv1.Route, claims []routes.ServedHost) *skepv1.RouteInfo {
	info := &skepv1.RouteInfo{
		Host: r.GetHost(), Path: r.GetPath(), Service: site.Name(), Desired: e.service(site.Service).GetDesired(),
		Ports: []uint32{r.GetPort()}, Certificate: e.certificateOf(r.GetHost(), claims), Maintenance: maintenance.IsOn(e.State, site.Stack),
	}
	info.Failing = len(e.failingNotes(site.Service, routes.Address(r))) > 0
	closed := map[string]bool{}
	for t, f := range e.taskFaults() {
		closed[t.GetId()] = closed[t.GetId()] || f.GetKind() == skepv1.TaskFault_KIND_NOT_LISTENING
	}
	_, backends := routes.Backends(e.State, site)
	for _, b := range backends {
		info.Ports = append(info.Ports, cmp.Or(r.GetPort(), b.Port))
		if b.Ready && !closed[b.Task.GetId()] {
			info.Ready++
		}
	}
	slices.Sort(info.GetPorts())
	info.Ports = slices.DeleteFunc(slices.Compact(info.GetPorts()), func(port uint32) bool { return port == 0 })
	return info
}

// ExplainRoute describes how requests for a host and path are served at a time, or why they are not. A route outside
// the scope of the input is described as if it did not exist.
func ExplainRoute(in Input, host, path string, now time.Time) *skepv1.ExplainRouteResponse {
	e, settings, sites := newEvaluation(in, now), routes.Settings().Get(in.State), routes.Sites(in.State)
	if ui := e.uiRoute(); ui != nil && ui.GetHost() == host {
		return e.explainUI(ui)
	}
	site, r, ok := routes.Match(sites, host, path)
	if !ok || !settings.GetEnabled() {
		return &skepv1.ExplainRouteResponse{Notes: whyNoRoute(settings, sites, host, path)}
	}
	resp, claims := new(skepv1.ExplainRouteResponse), routes.ServedHostsOf(in.State, sites)
	var failing []string
	if r == nil {
		if !slices.Contains(site.Redirects, host) {
			host = routes.WildcardFor(host)
		}
		resp.Route = e.redirectInfo(site, host, claims)
	} else {
		resp.Route, failing = e.routeInfo(site, r, claims), e.failingNotes(site.Service, routes.Address(r))
		if f := e.authFault(site); f.text != "" {
			failing = append(failing, f.text)
		}
		resp.Notes = slices.Concat(e.siteMaintenanceNotes(site), faultTexts(settings, site), failing, e.backendNotes(site, resp.GetRoute()))
	}
	e.explainRouters(resp, settings, site)
	resp.Notes = append(resp.Notes, resp.GetRoute().GetCertificate().GetNotes()...)
	if r != nil {
		resp.Notes = append(resp.Notes, e.settingNotes(site, r)...)
	}
	c := resp.GetRoute().GetCertificate()
	resp.Working = resp.GetServingNodes() > 0 && c.GetNotAfter() != nil && c.GetState() != certs.Expired && c.GetState() != certs.Unusable &&
		len(failing) == 0 && (r == nil || resp.GetRoute().GetReady() > 0 && (site.Users == "" || site.Passwords != nil))
	return resp
}

func whyNoRoute(settings *skepv1.HTTPSSettings, sites []routes.Site, host, path string) []string {
	if !settings.GetEnabled() {
		return []string{"HTTPS is not enabled: an admin can run `skep https enable`"}
	}
	var notes, others []string
	for _, site := range sites {
		for _, f := range site.Faults {
			if f.Host == host || f.Host == routes.WildcardFor(host) || f.Host == "" && len(site.Routes) == 0 {
				notes = append(notes, fmt.Sprintf("service %s: %v", site.Name(), f.Err))
			}
		}
		for _, r := range site.Routes {
			if r.GetHost() == host || r.GetHost() == routes.WildcardFor(host) {
				others = append(others, routes.Address(r))
			}
		}
	}
	if len(others) > 0 {
		return append(notes, fmt.Sprintf("the router responds with 404: %s is below none of %s", cmp.Or(path, "/"), FewOf(others)))
	}
	if len(notes) == 0 {
		return []string{fmt.Sprintf("no service has this host: add the label %s=%s to one (in compose files under deploy.labels)",
			routes.Label, host)}
	}
	return notes
}

// backendNotes explains why a route has fewer ready tasks than it should.
func (e *evaluation) backendNotes(site routes.Site, info *skepv1.RouteInfo) []string {
	v := e.service(site.Service)
	switch {
	case autoscale.Asleep(site.Service):
		return []string{"the service is scaled to zero: the router holds the next request until a task is ready"}
	case v.GetRunning() == 0:
		return append([]string{"the router responds with 503: " + noTaskText(v)}, v.notes()...)
	case info.GetReady() < info.GetDesired():
		return slices.Concat(v.notes(), e.taskNotes(v))
	}
	return nil
}

// explainRouters counts the nodes that serve a site, and names the others.
func (e *evaluation) explainRouters(resp *skepv1.ExplainRouteResponse, settings *skepv1.HTTPSSettings, site routes.Site) {
	var failed Groups
	networks := e.siteNetworks([]routes.Site{site})
	for _, n := range e.routingNodes(settings) {
		text, _ := e.routerFault(n, networks)
		if isDown(n) {
			text = "is down with its node"
		}
		resp.RoutingNodes++
		if text == "" {
			resp.ServingNodes++
		} else {
			failed.Add(text, model.NodeName(n), time.Time{})
		}
	}
	if resp.GetRoutingNodes() == 0 {
		resp.Notes = append(resp.Notes, texts(noRouter(settings))...)
	}
	failed.Each(func(text string, names []string) {
		resp.Notes = append(resp.Notes, "the router on "+subject("node", names)+" "+text)
	})
	var without []string
	for n := range e.State.Nodes() {
		if !routespec.HasRouter(n.GetDescription()) {
			without = append(without, model.NodeName(n))
		}
	}
	if len(without) > 0 {
		resp.Notes = append(resp.Notes, "there is no router on "+subject("node", without)+": keep it out of DNS and load balancers")
	}
}

// forPaths names the paths to which a guard is limited, if it is.
func forPaths(preposition string, paths []string) string {
	if len(paths) == 0 {
		return ""
	}
	return preposition + strings.Join(paths, ", ")
}

// settingNotes describes the guards of a route and the path from the router to the tasks.
func (e *evaluation) settingNotes(site routes.Site, r *skepv1.Route) []string {
	var notes, allowed []string
	for _, p := range site.Allow {
		allowed = append(allowed, p.String())
	}
	if len(allowed) > 0 {
		notes = append(notes,
			"only clients from "+strings.Join(allowed, ", ")+" are admitted"+forPaths(" to ", site.AllowPaths)+"; others get 403")
	}
	if site.Passwords != nil {
		notes = append(notes, fmt.Sprintf("clients need a password%s: secret %s lists %s",
			forPaths(" for ", site.UsersPaths), site.Users, phrase.Plural(len(site.Passwords), "user")))
	}
	notes = append(notes, optionNotes(site)...)
	if site.Strip && r.GetPath() != "" {
		notes = append(notes, "tasks get requests without the prefix "+r.GetPath())
	}
	network, protocol := routes.NetworkOf(e.State, site.Service), "HTTP/1.1"
	if site.Backend == skepv1.RoutedService_BACKEND_H2C {
		protocol = "HTTP/2"
	}
	switch name := model.NameOf(network); {
	case site.Backend == skepv1.RoutedService_BACKEND_HTTPS:
		return append(notes, "the last hop is HTTPS in network "+name+"; the certificates of tasks are not verified")
	case netspec.Encrypted(network):
		return append(notes, "the last hop is "+protocol+" in the encrypted network "+name)
	default:
		return append(notes, "the last hop is unencrypted "+protocol+" in network "+name+"; a network with the option encrypted protects it")
	}
}

// AuthRefusals says why routers refuse all requests for a service with forward authentication, which may be nil.
func AuthRefusals(s *store.Snapshot, service *api.Service, now time.Time) (list []string) {
	if service.GetSpec().GetAnnotations().GetLabels()[routes.AuthLabel] == "" {
		return nil
	}
	e := newEvaluation(Input{State: s}, now)
	for _, site := range routes.SitesOf(s, service) {
		list = append(list, e.siteFaults(site)...)
	}
	return list
}

// siteFaults says which routes of a site routers do not serve.
func (e *evaluation) siteFaults(site routes.Site) []string {
	settings := routes.Settings().Get(e.State)
	list := faultTexts(settings, site)
	if !settings.GetEnabled() {
		return list
	}
	if f := e.authFault(site); f.missing {
		list = append(list, f.text)
	}
	return list
}
