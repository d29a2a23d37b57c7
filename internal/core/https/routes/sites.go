package routes

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Site is a service with labels for the router, and what the routers serve of it.
type Site struct {
	Service *api.Service
	// Tenant owns the service, as teams.Owners.Tenant returns it.
	Tenant string
	// Stack is the key of the stack that has the site's hosts; empty if the service is in none.
	Stack string
	// Spec has only the routes and redirects that are served.
	Spec
	// Passwords are the users of Spec.Users. They are nil if the secret is missing or invalid, which admits no client.
	Passwords map[string]string
	// UsersSecret and CertificateSecret are the secrets of Spec.Users and Spec.Certificate, or nil.
	UsersSecret, CertificateSecret *api.Secret
	// Faults explain what is asked for but not served. None names another stack.
	Faults []Fault
}

// Fault is a reason for not serving a site as its labels ask.
type Fault struct {
	// Host is empty if all hosts of the site are affected.
	Host string
	// Secret is the secret that is the cause, as the label names it; empty for other causes.
	Secret string
	Err    error
}

// Name returns the name of the service.
func (s Site) Name() string { return model.NameOf(s.Service) }

// Labeled reports whether a service has any label for the router.
func Labeled(service *api.Service) bool {
	for key := range service.GetSpec().GetAnnotations().GetLabels() {
		if strings.HasPrefix(key, Label) && isOption(key) {
			return true
		}
	}
	return false
}

// Sites returns the sites in the snapshot's scope, sorted by name, whether or not HTTPS is enabled.
//
// Admission keeps two services from claiming the same route, but labels may be older than the router, and an automatic
// rollback is not admitted. A deployment also gives a route to one service before it takes it from another. Then a service
// that was rolled back yields, and otherwise the one that got its routes last.
func Sites(s *store.Snapshot) []Site {
	if s.Scoped() {
		return SitesOf(s, slices.DeleteFunc(labeled(s), func(v *api.Service) bool { return !s.Sees(v) })...)
	}
	return evaluateAll(s, labeled(s))
}

// evaluateAll returns the sites of services, sorted by name. They must include all that share a host with one of them.
func evaluateAll(s *store.Snapshot, services []*api.Service) []Site {
	sites := evaluate(s, byPrecedence(services))
	store.SortBy(sites, Site.Name, strings.Compare)
	return sites
}

// SitesOf returns the results of Sites for some services of the snapshot.
func SitesOf(s *store.Snapshot, services ...*api.Service) []Site {
	wanted := map[*api.Service]bool{}
	for _, v := range services {
		wanted[v] = true
	}
	return slices.DeleteFunc(SitesAround(s.Whole(), services), func(site Site) bool { return !wanted[site.Service] })
}

// SitesAround returns the results of Sites for some services of the snapshot, and for those that share hosts with them.
func SitesAround(s *store.Snapshot, services []*api.Service) []Site {
	services = slices.DeleteFunc(slices.Clone(services), func(v *api.Service) bool { return !Labeled(v) })
	var hosts []string
	for _, v := range services {
		hosts = append(hosts, hostsOf(v)...)
	}
	others, _ := sharing(s.Whole(), hosts)
	return slices.DeleteFunc(evaluateAll(s.Whole(), store.SortByID(append(others, services...))), func(site Site) bool {
		return !s.Sees(site.Service)
	})
}

// Preview returns the site that a version of a service would be if all other services took precedence, except for those
// that are about to give up their routes. yields may be nil.
func Preview(s *store.Snapshot, service *api.Service, yields func(*api.Service) bool) Site {
	others, _ := sharing(s.Whole(), hostsOf(service))
	others = slices.DeleteFunc(byPrecedence(others), func(v *api.Service) bool {
		return v.GetId() == service.GetId() || yields != nil && yields(v)
	})
	return evaluate(s.Whole(), append(others, service))[len(others)]
}

// labeled returns all services with labels for the router.
func labeled(s *store.Snapshot) []*api.Service {
	var keys []string
	for _, o := range options {
		keys = append(keys, o.key)
	}
	return s.Whole().ServicesWithLabel(keys...)
}

func hostsOf(service *api.Service) []string {
	return hostname.InLabels(service.GetSpec().GetAnnotations().GetLabels())
}

// sharing returns the services that compete for some hosts, or for another host of one of those services, and all these
// hosts. No other service affects their sites.
func sharing(s *store.Snapshot, hosts []string) ([]*api.Service, []string) {
	var services []*api.Service
	seenHosts, seenServices := map[string]bool{}, map[string]bool{}
	for hosts = slices.Clone(hosts); len(hosts) > 0; hosts = hosts[1:] {
		if seenHosts[hosts[0]] {
			continue
		}
		seenHosts[hosts[0]] = true
		for v := range s.ServicesAtHost(hosts[0]) {
			if !seenServices[v.GetId()] {
				seenServices[v.GetId()] = true
				services, hosts = append(services, v), append(hosts, hostsOf(v)...)
			}
		}
	}
	return services, slices.Sorted(maps.Keys(seenHosts))
}

// byPrecedence sorts services in place, and returns them.
func byPrecedence(list []*api.Service) []*api.Service {
	type precedence struct {
		rank  int
		since time.Time
		id    string
	}
	precedenceOf := func(v *api.Service) precedence {
		p := precedence{since: routedSince(v), id: v.GetId()}
		if rollout.ShowsRollback(v) {
			p.rank = 1
		}
		return p
	}
	store.SortBy(list, precedenceOf, func(a, b precedence) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), a.since.Compare(b.since), cmp.Compare(a.id, b.id))
	})
	return list
}

// routedSince returns about when a service got its routes: with its last update, or else with its creation.
func routedSince(v *api.Service) time.Time {
	label := func(spec *api.ServiceSpec) string { return spec.GetAnnotations().GetLabels()[Label] }
	if v.GetPreviousSpec() != nil && label(v.GetPreviousSpec()) != label(v.GetSpec()) {
		return v.GetMeta().GetUpdatedAt().AsTime()
	}
	return v.GetMeta().GetCreatedAt().AsTime()
}

// evaluation hands out hosts and paths to services, first come, first served.
type evaluation struct {
	state  *store.Snapshot
	owners teams.Owners
	hosts  map[string]*hostUse
	uiHost string
}

// hostUse records who uses one host.
type hostUse struct {
	stack string
	// paths maps each path to the name of its service. A redirect takes the whole host.
	paths    map[string]string
	redirect bool
	// certificate is the secret with the host's own certificate, or nil.
	certificate *api.Secret
}

func evaluate(s *store.Snapshot, services []*api.Service) []Site {
	if len(services) == 0 {
		return nil
	}
	e := evaluation{state: s, owners: teams.Of(s), hosts: make(map[string]*hostUse, len(services)), uiHost: UIHost(s)}
	sites := make([]Site, len(services))
	for i, v := range services {
		sites[i] = e.site(v)
	}
	return sites
}

func (e evaluation) site(service *api.Service) Site {
	a := service.GetSpec().GetAnnotations()
	spec, err := Parse(a.GetLabels())
	switch {
	case err != nil:
		err = model.Invalidf("%v", err)
	case model.IsJob(service.GetSpec()):
		err = model.Invalidf("label %s: a job cannot have routes: remove the label", Label)
	case NetworkOf(e.state, service) == nil:
		err = model.Invalidf("label %s: the router reaches tasks through an overlay network, and the service has none: "+
			"create one (docker network create -d overlay NAME) and attach the service (--network NAME)", Label)
	}
	if err != nil {
		return Site{Service: service, Faults: []Fault{{Err: err}}}
	}
	site := Site{Service: service, Tenant: e.owners.Tenant(a.GetName()), Stack: stackname.Key(e.owners.StackOf(a)), Spec: spec}
	e.readSecrets(&site)
	refused := func(host, path string, redirect bool) bool {
		err := cmp.Or(checkGrant(e.owners, a.GetName(), host), checkReserved(e.uiHost, host), e.conflict(&site, host, path, redirect))
		if err != nil {
			site.Faults = append(site.Faults, Fault{Host: host, Err: err})
		} else {
			e.take(&site, host, path, redirect)
		}
		return err != nil
	}
	first := spec.Routes[0]
	site.Routes = slices.DeleteFunc(spec.Routes, func(r *skepv1.Route) bool { return refused(r.GetHost(), r.GetPath(), false) })
	if len(site.Routes) == 0 || site.Routes[0] != first { // the redirects have lost their target
		site.Redirects = nil
	}
	site.Redirects = slices.DeleteFunc(site.Redirects, func(host string) bool { return refused(host, "", true) })
	return site
}

func (e evaluation) readSecrets(site *Site) {
	a := site.Service.GetSpec().GetAnnotations()
	fault := func(secret string, err error) {
		if err != nil {
			site.Faults = append(site.Faults, Fault{Secret: secret, Err: err})
		}
	}
	if site.Users != "" {
		secret, err := findSecret(e.state, e.owners, a, UsersLabel, site.Users)
		site.UsersSecret = secret
		if err == nil {
			site.Passwords, err = ParseUsers(secret.GetSpec().GetData())
			if err != nil {
				err = model.Invalidf("label %s: secret %s: %v", UsersLabel, model.NameOf(secret), err)
			}
		}
		fault(site.Users, err)
	}
	if site.Certificate != "" {
		var err error
		site.CertificateSecret, err = findSecret(e.state, e.owners, a, CertificateLabel, site.Certificate)
		fault(site.Certificate, err)
	}
}

// conflict returns why a site cannot have a route or a redirect beside those that were handed out, or nil.
func (e evaluation) conflict(site *Site, host, path string, redirect bool) error {
	use := e.hosts[host]
	switch {
	case use == nil:
		return nil
	case use.stack != site.Stack:
		return model.Errorf(model.Exists, "host %s is in use by another stack: choose another host name (for a staging copy, write "+
			"it as a variable), or remove the route there first. "+
			"If that is this project under its former name, deploy with --name STACK, which has its data", host)
	case use.paths[path] != "":
		return model.Errorf(model.Exists, "%s%s is in use by service %s: choose another host or path, or remove it there first "+
			"(to rename a service, deploy with --prune)",
			host, path, use.paths[path])
	case redirect || use.redirect:
		return model.Errorf(model.Exists, "host %s cannot have both routes and a redirect: remove one of them from its stack", host)
	case use.certificate != nil && site.CertificateSecret != nil && use.certificate != site.CertificateSecret:
		return model.Errorf(model.Exists, "host %s already has the certificate in secret %s: name that secret in label %s, or none",
			host, model.NameOf(use.certificate), CertificateLabel)
	}
	return nil
}

func (e evaluation) take(site *Site, host, path string, redirect bool) {
	use := e.hosts[host]
	if use == nil {
		use = &hostUse{stack: site.Stack, paths: map[string]string{}, redirect: redirect}
		e.hosts[host] = use
	}
	use.paths[path], use.certificate = site.Name(), cmp.Or(use.certificate, site.CertificateSecret)
}

// Match returns the site and route that serve a host and path, as the router selects them. The route is nil for a
// redirect, and ok is false if nothing matches.
func Match(sites []Site, host, path string) (site Site, route *skepv1.Route, ok bool) {
	for _, name := range []string{host, WildcardFor(host)} {
		known := false
		for _, s := range sites {
			if slices.Contains(s.Redirects, name) {
				return s, nil, true
			}
			for _, r := range s.Routes {
				known = known || r.GetHost() == name
				if r.GetHost() == name && strings.HasPrefix(path+"/", r.GetPath()+"/") && (!ok || len(r.GetPath()) > len(route.GetPath())) {
					site, route, ok = s, r, true
				}
			}
		}
		if known {
			break
		}
	}
	return site, route, ok
}
