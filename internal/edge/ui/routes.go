package ui

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// httpsRoutes returns what `skep https ls` lists.
func (v *view) httpsRoutes() *skepv1.ListRoutesResponse {
	if v.routes == nil {
		v.routes = health.Routes(health.Input{State: v.s, Observed: v.observed}, v.now)
	}
	return v.routes
}

// routeLink links to the site that a route serves.
func (v *view) routeLink(r *skepv1.RouteInfo) span {
	host := r.GetHost()
	if routes.Wildcard(host) {
		return text(host + r.GetPath())
	}
	if port := routes.Settings().Get(v.s).GetHttpsPort(); port != 0 && port != 443 {
		host = net.JoinHostPort(host, strconv.Itoa(int(port)))
	}
	return span{Kind: "external", Text: r.GetHost() + r.GetPath(), Href: "https://" + host + r.GetPath()}
}

// routeLinks links to the sites of some services.
func (v *view) routeLinks(services ...string) cell {
	var list []span
	for _, r := range v.httpsRoutes().GetRoutes() {
		if r.GetRedirect() == "" && slices.Contains(services, r.GetService()) {
			list = append(list, v.routeLink(r))
		}
	}
	if more := len(list) - maxLinks; more > 0 {
		list = append(list[:maxLinks], link(countMore(more), "routes"))
	}
	return joined(", ", list)
}

// publishedPorts describes the published ports of a service: "8080 → 80/tcp".
func publishedPorts(s *api.Service) (list []span) {
	bound, _ := ports.ReadBindings(s.GetSpec().GetAnnotations().GetLabels()) // a bad value is among the problems
	for _, r := range ports.Ranges(s.GetEndpoint().GetPorts(), bound) {
		p, label := r.First, r.Published()+" → "+r.Targets()
		if addrs := bound.Texts(ports.Of(p)); addrs != nil {
			label += " at " + strings.Join(addrs, " and ")
		}
		if p.GetPublishMode() == api.PortConfig_HOST {
			label += " (host mode)"
		}
		list = append(list, text(label))
	}
	return list
}

func certificateBadge(c *skepv1.CertificateStatus) span {
	state := Down
	switch c.GetState() {
	case certs.Valid:
		state = OK
	case certs.Ordering, certs.Renewing:
		state = Changing
	case certs.RenewalFailed, certs.Expiring:
		state = Warning
	}
	return badge(state, capitalized(c.GetState()))
}

func routesPage(v *view) []section {
	all := v.httpsRoutes()
	var faults []notice
	if len(all.GetFaults()) > 0 {
		faults = []notice{{State: Warning, Title: "Routes that are not served"}}
		for _, fault := range all.GetFaults() {
			faults[0].Lines = append(faults[0].Lines, prose(capitalized(fault)))
		}
	}
	return []section{notices("faults", faults...), v.routesCard(all), v.certificatesCard(all), v.portsCard(), grantsCard(all.GetGrants())}
}

func (v *view) routesCard(all *skepv1.ListRoutesResponse) section {
	list, pager := paged(v, "page", all.GetRoutes())
	t := table{
		Columns: []column{{"Route", names}, {"Target", names}, {Name: "Ready tasks"}, {Name: "Certificate"}, {Name: "Requests"}},
		Pager:   pager,
		Empty:   nothing("No routes", "Give a service the label `"+routes.Label+"=HOST`, in compose files under `deploy.labels`."),
	}
	if !all.GetEnabled() {
		t.Empty = nothing("HTTPS is not enabled", "An admin can enable the router with `skep https enable`.")
	}
	for _, r := range list {
		target, ready := cell{v.serviceLink(r.GetService())}, text(ratio(r.GetReady(), r.GetDesired()))
		if r.GetService() == "" {
			target = cell{text("Web UI")}
		}
		if r.GetFailing() {
			ready.Text += " (failing)"
		}
		for _, port := range r.GetPorts() {
			target = append(target, dim(fmt.Sprintf(":%d", port)))
		}
		if r.GetRedirect() != "" {
			target, ready = cell{text("Redirect to " + r.GetRedirect())}, none()
		}
		name, charts := r.GetHost()+r.GetPath(), none()
		if hasHistory(r) {
			charts = link("Charts", address("route", "name", name))
		}
		t.add(name, cell{v.routeLink(r)}, target, cell{ready}, cell{certificateBadge(r.GetCertificate())}, cell{charts})
	}
	return card("routes-card", "HTTPS routes", t.block("routes"))
}

func (v *view) certificatesCard(all *skepv1.ListRoutesResponse) section {
	hosts := slices.CompactFunc(slices.Clone(all.GetRoutes()), func(a, b *skepv1.RouteInfo) bool { return a.GetHost() == b.GetHost() })
	if len(hosts) == 0 {
		return card("certificates-card", "")
	}
	hosts, pager := paged(v, "certificates", hosts)
	t := table{
		Columns: []column{{"Host", names}, {"Status", status}, {Name: "Source"}, {Name: "Expires"}, {"Notes", prosaic}, {"Actions", buttons}},
		Pager:   pager,
	}
	sources := map[string]string{"acme": "ACME", "local": "Local authority", certs.Secret: "Secret"}
	for _, r := range hosts {
		c := r.GetCertificate()
		var notes, actions cell
		for _, note := range c.GetNotes() {
			notes = append(notes, line(prose(capitalized(note))...))
		}
		if c.GetSource() != certs.Secret {
			actions = cell{v.button("renew", "host", r.GetHost())}
		}
		t.add(r.GetHost(), cell{text(r.GetHost())}, cell{certificateBadge(c)}, cell{text(sources[c.GetSource()])},
			cell{whenStamp(c.GetNotAfter())}, notes, actions)
	}
	return card("certificates-card", "Certificates", t.block("certificates"))
}

func (v *view) portsCard() section {
	list, pager := paged(v, "ports", slices.DeleteFunc(slices.Clone(v.overview.GetServices()), func(o *skepv1.ServiceOverview) bool {
		return len(v.s.Service(o.GetId()).GetEndpoint().GetPorts()) == 0
	}))
	t := table{
		Columns: []column{{"Service", names}, {"Status", status}, {"Published → target", prosaic}},
		Empty:   nothing("No published ports", ""), Pager: pager,
	}
	for _, o := range list {
		t.add(o.GetName(), cell{linkTo("service", o.GetName())}, cell{v.serviceBadge(o)}, stacked(publishedPorts(v.s.Service(o.GetId()))))
	}
	return card("ports-card", "Published ports", t.block("ports"))
}

func grantsCard(grants []*skepv1.HostGrant) section {
	if len(grants) == 0 {
		return card("grants-card", "")
	}
	t := table{Columns: []column{{"Host", names}, {"Granted to", names}}}
	for _, g := range grants {
		t.add(g.GetHost(), cell{text(g.GetHost())}, cell{text(teams.Describe(g.GetTeam(), g.GetStack()))})
	}
	return card("grants-card", "Host grants", t.block("grants"))
}
