package routes

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/store"
)

// ServedHost is a host name that the routers serve, and that therefore needs a certificate.
type ServedHost struct {
	// Host is as hostname.Parse returns it.
	Host string
	// Service is the name of a service that uses the host: the one with its own certificate, or else that of the root path.
	Service string
	// Own is the name in the label skep.https.certificate; empty if Skep obtains the certificate. Secret is that
	// secret, or nil if it does not exist.
	Own    string
	Secret *api.Secret
	// Tenant is the team or stack that owns the service, as teams.Owners.Tenant returns it. It may order WeeklyLimit
	// certificates for new names within a week; zero means no limit.
	Tenant      string
	WeeklyLimit int
	// UI is set for the name of the web UI, which has no service. Its key must not leave the managers.
	UI bool
}

// Used reports whether a service or the web UI uses the host.
func (c ServedHost) Used() bool { return c.Service != "" || c.UI }

// ServedHosts returns the hosts that the routers serve in the snapshot's scope, sorted by host. The name of the web UI
// is in no scope, and comes last. The result is empty while HTTPS is disabled.
func ServedHosts(s *store.Snapshot) []ServedHost {
	settings := Settings().Get(s)
	if !settings.GetEnabled() {
		return nil
	}
	list := ServedHostsOf(s, Sites(s))
	if ui, ok := ServedUI(settings); ok && !s.Scoped() {
		list = append(list, ui)
	}
	return list
}

// ServedHostOf returns the result of ServedHosts for one host of a service, or the zero value.
func ServedHostOf(s *store.Snapshot, host string) ServedHost {
	for _, c := range ServedHostsOf(s, SitesOf(s, slices.Collect(s.ServicesAtHost(host))...)) {
		if c.Host == host && Settings().Get(s).GetEnabled() {
			return c
		}
	}
	return ServedHost{}
}

// ServedHostsOf returns the hosts of some sites, sorted. If services share a host, one's own certificate serves all.
func ServedHostsOf(s *store.Snapshot, sites []Site) []ServedHost {
	owners, byHost := teams.Of(s), make(map[string]*ServedHost, len(sites))
	for _, site := range sites {
		limit := 0
		if site.Tenant != "" {
			limit = weeklyLimit(owners, site.Name())
		}
		for _, host := range site.Hosts() {
			whole := slices.ContainsFunc(site.Routes, func(r *skepv1.Route) bool { return Address(r) == host })
			known, ok := byHost[host]
			isBetter := !ok || known.Secret == nil && site.Certificate != "" || known.Own == "" && whole
			if isBetter {
				byHost[host] = &ServedHost{
					Host: host, Service: site.Name(), Own: site.Certificate, Secret: site.CertificateSecret,
					Tenant: site.Tenant, WeeklyLimit: limit,
				}
			}
		}
	}
	list := slices.Grow([]ServedHost(nil), len(byHost))
	for _, host := range slices.Sorted(maps.Keys(byHost)) {
		list = append(list, *byHost[host])
	}
	return list
}
