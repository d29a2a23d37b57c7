package routes

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

const maxQueryBytes = 1024

// Auth is the forward authentication of a service. The zero value means none.
type Auth struct {
	// Host, Path and Query are the address to which routers send the check of a request. Path begins with a slash.
	Host, Path, Query string
	// Headers are the request headers that only the authentication server can set.
	Headers []string
	// Paths limits the check to some paths, unless it is empty.
	Paths []string
}

// Enabled reports whether requests are checked.
func (a Auth) Enabled() bool { return a.Host != "" }

// Address returns the host and the path of the check.
func (a Auth) Address() string { return a.Host + strings.TrimSuffix(a.Path, "/") }

// readAuth reads HOST[/PATH][?QUERY].
func readAuth(s *Spec, value string) error {
	address, query, _ := strings.Cut(strings.TrimPrefix(value, "https://"), "?")
	name, path, _ := strings.Cut(address, "/")
	if name == "" || strings.ContainsAny(name, ":=*,") {
		return fmt.Errorf("%.80q must name one route of this swarm, without a scheme, port or wildcard, as in login.example.com/verify", address)
	}
	host, err := hostname.Parse(name)
	if err != nil {
		return err
	}
	if _, err := parsePath(path); err != nil {
		return fmt.Errorf("%.80s: %w", address, err)
	}
	unescaped := strings.ContainsFunc(query, func(r rune) bool { return r <= ' ' || r > '~' || r == '#' })
	if _, err := url.ParseQuery(query); err != nil || unescaped || len(query) > maxQueryBytes {
		return fmt.Errorf("the query must be percent-encoded and have at most %d bytes, as in ?allowed_groups=staff", maxQueryBytes)
	}
	s.Auth.Host, s.Auth.Path, s.Auth.Query = host, "/"+path, query
	return nil
}

func readAuthHeaders(s *Spec, value string) error {
	names, err := entries(value, "Remote-User")
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := checkHeaderName(name); err != nil {
			return err
		}
		if strings.EqualFold(name, "Set-Cookie") {
			return errors.New("the header Set-Cookie would reveal the client's session to the tasks: remove it")
		}
	}
	s.Auth.Headers = names
	return nil
}

var cookieName = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,100}$`)

func readSessionCookies(s *Spec, value string) (err error) {
	s.SessionCookies, err = entries(value, "_oauth2_proxy")
	for _, name := range s.SessionCookies {
		if !cookieName.MatchString(name) {
			return fmt.Errorf("%.60q is not the beginning of a cookie's name: use up to 100 letters, digits and _.-", name)
		}
	}
	return err
}

// checkAuth rejects the labels that cannot be combined with forward authentication.
func (s Spec) checkAuth() error {
	guarded := s.Auth.Enabled() || s.Users != "" || len(s.Allow) > 0
	switch {
	case s.Auth.Enabled() && s.Users != "":
		return fmt.Errorf("labels %s and %s cannot be combined: remove one of them", AuthLabel, UsersLabel)
	case s.AuthServer && guarded:
		return fmt.Errorf("label %s: an authentication server cannot have guards, because checks would bypass them: "+
			"remove the labels %s, %s and %s", AuthServerLabel, AllowLabel, UsersLabel, AuthLabel)
	}
	return nil
}

// AuthServer returns the site and route that answer the checks of a site, as routers select them. They may be outside
// the snapshot's scope. The error reveals nothing about the services of other tenants.
//
// The server must declare itself. Otherwise its removal would hand the checks to a shorter or wildcard route, whose
// status 200 would admit every client.
func AuthServer(s *store.Snapshot, site Site) (Site, *skepv1.Route, error) {
	server, route := routeAt(s.Whole(), site.Auth)
	switch {
	case server.answers(server.Tenant, site.Tenant):
		return server, route, nil
	case server.AuthServer && server.Tenant == "":
		return Site{}, nil, errors.New("the server at that address is not shared with teams and scoped users: have an admin add the label " +
			SessionCookiesLabel + " to it")
	case route != nil && server.Tenant == site.Tenant && s.Sees(server.Service):
		return Site{}, nil, fmt.Errorf("that address leads to service %s, which lacks the label %s=true: "+
			"add it to the server, or correct the label %s", server.Name(), AuthServerLabel, AuthLabel)
	}
	return Site{}, nil, errors.New("deploy a service with that route and the label " + AuthServerLabel +
		"=true, in the same team or in none, or correct the label " + AuthLabel)
}

// AuthWarning returns a warning if the routes of a service, which may be nil, have no authentication server, or "".
func AuthWarning(s *store.Snapshot, service *api.Service) string {
	if service.GetSpec().GetAnnotations().GetLabels()[AuthLabel] == "" || !Settings().Get(s).GetEnabled() {
		return ""
	}
	for _, site := range SitesOf(s, service) {
		if _, _, err := AuthServer(s, site); site.Auth.Enabled() && err != nil {
			return fmt.Sprintf("service %s will refuse all requests, because the authentication server at %s is missing: %v",
				site.Name(), site.Auth.Address(), err)
		}
	}
	return ""
}

// answers reports whether a server with an owner, which may be "", answers the checks of a tenant. It is shared only if
// routers can keep its sessions from the tenants.
func (s Spec) answers(owner, tenant string) bool {
	isShared := owner == "" && len(s.SessionCookies) > 0
	return s.AuthServer && (isShared || owner == tenant)
}

// routeAt returns the site and route at the address of a check, or zero values.
func routeAt(s *store.Snapshot, a Auth) (Site, *skepv1.Route) {
	services := slices.AppendSeq(slices.Collect(s.ServicesAtHost(a.Host)), s.ServicesAtHost(WildcardFor(a.Host)))
	site, route, _ := Match(SitesOf(s, services...), a.Host, a.Path)
	if route == nil {
		return Site{}, nil
	}
	return site, route
}

// checkAuthOwners rejects a change of owners that separates a service from its authentication server.
func checkAuthOwners(s *store.Snapshot, service string, a Auth, before, after teams.Owners) error {
	if !a.Enabled() {
		return nil
	}
	server, _ := routeAt(s.Whole(), a)
	usable := func(o teams.Owners) bool { return server.answers(o.Tenant(server.Name()), o.Tenant(service)) }
	if usable(before) && !usable(after) {
		return model.Errorf(model.Precondition, "service %s would refuse all clients, because its authentication server %s would not have "+
			"the same owner: first name another server in its label %s, or share one without an owner with the label %s",
			service, server.Name(), AuthLabel, SessionCookiesLabel)
	}
	return nil
}
