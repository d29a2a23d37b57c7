package proxy

import (
	"net/http"
	"slices"
	"strings"
)

// Browsers send the cookies of an authentication server to all hosts of its domain. A task that received one could use it
// at the sites of other teams, so the router removes them.

func (s *Service) isSharedServer() bool {
	return s.AuthServer && s.Tenant == "" && len(s.SessionCookies) > 0
}

func (t *table) addSessionCookies(s *Service) {
	if !s.AuthServer || len(s.SessionCookies) == 0 {
		return
	}
	if t.sessionCookies == nil {
		t.sessionCookies = map[string][]string{}
	}
	t.sessionCookies[s.Tenant] = append(t.sessionCookies[s.Tenant], s.SessionCookies...)
}

// hideSessions removes the session cookies from a request for a service. Those of a tenant's server are hidden only from
// that tenant's protected services, or it could remove any cookie of another tenant.
func (t *table) hideSessions(h http.Header, s *Service) {
	if t.sessionCookies == nil || h["Cookie"] == nil || s.AuthServer && s.Tenant == "" {
		return
	}
	prefixes := t.sessionCookies[""]
	if s.Tenant != "" && !s.AuthServer {
		prefixes = slices.Concat(prefixes, t.sessionCookies[s.Tenant])
	}
	all := strings.Split(strings.Join(h["Cookie"], "; "), ";")
	kept := slices.DeleteFunc(all, func(cookie string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(strings.TrimSpace(cookie), prefix) })
	})
	if len(kept) == 0 {
		delete(h, "Cookie")
	} else if len(kept) < len(all) {
		h["Cookie"] = []string{strings.TrimSpace(strings.Join(kept, ";"))}
	}
}
