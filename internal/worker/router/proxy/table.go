package proxy

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// table is the immutable form of a Config that requests read.
type table struct {
	Settings

	sites        map[string]*site // by host
	wildcards    map[string]*site // by the domain after "*."
	certificates map[string]*keyPair
	pages        map[string]*Page // by stack
	challenged   map[string]bool  // the hosts of Challenges
	faults       []string
	// sessionCookies are the SessionCookies of all authentication servers, by tenant.
	sessionCookies map[string][]string
}

// site holds the routes of one host, or its redirect.
type site struct {
	host   string
	routes []*route // the longest path first
	// redirect, if not nil, is the route to whose host all requests are redirected.
	redirect *route
}

// route is a Route with its service.
type route struct {
	Route

	service *Service
	pool    *pool
	// segments is the decoded path, and loose its form for looseSegments.
	segments, loose []string
	// allowPaths, usersPaths and ratePaths are those of the service, in that form too.
	allowPaths, usersPaths, ratePaths [][]string
	// These are zero unless the service has the option.
	auth         *forwardAuth
	buckets      *buckets
	headers      http.Header
	stickyCookie string
	// address is the host with the path.
	address string
	// authority keys the pooled connections of a task. It holds the TLS server name and the route's port.
	authority string
}

// keyPair is a parsed Certificate.
type keyPair struct {
	source *Certificate
	parsed tls.Certificate
}

// newTable compiles a configuration. Certificates that the previous table has are not parsed again.
func newTable(c *Config, pools map[string]*pool, previous *table) *table {
	t := &table{Settings: c.Settings, sites: map[string]*site{}, wildcards: map[string]*site{}, certificates: map[string]*keyPair{}}
	for _, id := range slices.Sorted(maps.Keys(c.Services)) {
		t.addService(c.Services[id], pools[id])
		t.addSessionCookies(c.Services[id])
	}
	for name, source := range c.Certificates {
		pair := previous.certificates[name]
		if pair == nil || !bytes.Equal(pair.source.Chain, source.Chain) || !bytes.Equal(pair.source.Key, source.Key) {
			parsed, err := tls.X509KeyPair(source.Chain, source.Key)
			if err != nil {
				t.faults = append(t.faults, fmt.Sprintf("the certificate of %s cannot be used: %v", name, err))
			} else {
				pair = &keyPair{source: source, parsed: parsed}
			}
		}
		if pair != nil {
			t.certificates[name] = pair
		}
	}
	t.pages, t.challenged = maps.Clone(c.Pages), map[string]bool{}
	for key := range t.Challenges {
		host, _, _ := strings.Cut(key, "/")
		t.challenged[host] = true
	}
	slices.Sort(t.faults)
	return t
}

func (t *table) addService(s *Service, p *pool) {
	allowPaths, usersPaths := loosePaths(s.AllowPaths), loosePaths(s.UsersPaths)
	auth, headers, cookie := newForwardAuth(s.Auth), responseHeaders(s.Headers), stickyCookie(s)
	var ratePaths [][]string
	if s.RateLimit != nil {
		ratePaths = loosePaths(s.RateLimit.Paths)
	}
	for i, spec := range s.Routes {
		r := &route{
			Route: spec, service: s, pool: p, segments: decodedSegments(spec.Path), loose: looseSegments(spec.Path),
			allowPaths: allowPaths, usersPaths: usersPaths, address: spec.Host + spec.Path,
			ratePaths: ratePaths, auth: auth, buckets: p.buckets, headers: headers, stickyCookie: cookie,
			authority: authorityOf(spec),
		}
		at := t.addSite(spec.Host)
		at.routes = append(at.routes, r)
		slices.SortStableFunc(at.routes, func(a, b *route) int { return cmp.Compare(len(b.segments), len(a.segments)) })
		if i == 0 {
			for _, host := range s.Redirects {
				t.addSite(host).redirect = r
			}
		}
	}
}

func authorityOf(r Route) string {
	return net.JoinHostPort(strings.TrimPrefix(r.Host, "*."), strconv.Itoa(int(r.Port)))
}

func loosePaths(paths []string) (list [][]string) {
	for _, path := range paths {
		list = append(list, looseSegments(path))
	}
	return list
}

func (t *table) addSite(host string) *site {
	sites := t.sites
	key, wildcard := strings.CutPrefix(host, "*.")
	if wildcard {
		sites = t.wildcards
	}
	if sites[key] == nil {
		sites[key] = &site{host: host}
	}
	return sites[key]
}

// site returns the site of a normalized host; nil if there is none. A host with routes of its own never falls back to
// a wildcard, which may belong to another stack.
func (t *table) site(host string) *site {
	if s := t.sites[host]; s != nil {
		return s
	}
	if label, domain, _ := strings.Cut(host, "."); label != "" {
		return t.wildcards[domain]
	}
	return nil
}

// certificate returns the certificate for a normalized host; nil if there is none.
func (t *table) certificate(host string) *tls.Certificate {
	if s := t.site(host); s != nil {
		if pair := t.certificates[s.host]; pair != nil {
			return &pair.parsed
		}
	}
	return nil
}

// splitHost returns the name in a Host header in lower case and without a final dot, and the port, if any.
func splitHost(header string) (host, port string) {
	host, port, _ = strings.Cut(header, ":") // IPv6 addresses are not the host of any route
	return strings.ToLower(strings.TrimSuffix(host, ".")), port
}

func (r *route) guarded() bool {
	return r.auth != nil || r.service.Authenticate || len(r.service.Allow) > 0
}

// validHost reports whether a name and a port are safe to repeat in headers. A wildcard route matches any label.
func validHost(host, port string) bool {
	for _, c := range []byte(host) {
		if (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '.' && c != '-' && c != '_' {
			return false
		}
	}
	return len(host) <= 253 && len(port) <= 5 && strings.Trim(port, "0123456789") == ""
}
