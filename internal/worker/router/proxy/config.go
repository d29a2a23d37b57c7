package proxy

import (
	"cmp"
	"maps"
	"net/netip"
	"strconv"
	"time"
)

// The daemon and the router exchange these types as JSON and may be of different versions. Fields may be added, but
// must never change meaning.

// Config is the complete configuration of a Proxy. The zero value serves nothing.
type Config struct {
	Settings Settings
	// Services are keyed by ID, Certificates by the host of a route or redirect. Their values are immutable.
	Services     map[string]*Service
	Certificates map[string]*Certificate
	// Pages are those of the stacks in maintenance that have their own, by stack.
	Pages map[string]*Page
}

// Update changes a Config.
type Update struct {
	// Complete removes all services, certificates and pages that the update omits.
	Complete bool `json:",omitempty"`
	// Settings is nil if they are unchanged.
	Settings *Settings `json:",omitempty"`
	// In Services, Certificates and Pages, a nil value removes the entry.
	Services     map[string]*Service     `json:",omitempty"`
	Certificates map[string]*Certificate `json:",omitempty"`
	Pages        map[string]*Page        `json:",omitempty"`
}

// Settings apply to all services.
type Settings struct {
	HTTPPort, HTTPSPort uint16
	// PublicPort is the port at which clients reach HTTPSPort; zero if it is the same.
	PublicPort uint16 `json:",omitempty"`
	// TrustedProxies may send forwarding headers. With ProxyProtocol, their connections begin with a PROXY header.
	TrustedProxies []netip.Prefix `json:",omitempty"`
	ProxyProtocol  bool           `json:",omitempty"`
	// TrustedHeaders are the forwarding headers that are taken from trusted proxies, in lower case; empty for all.
	TrustedHeaders []string `json:",omitempty"`
	// Challenges are the responses to the pending HTTP-01 challenges, by HOST/TOKEN.
	Challenges map[string]string `json:",omitempty"`
	// Networks are the IDs of the networks that the router is attached to. Tasks in other networks get no requests.
	Networks []string `json:",omitempty"`
	// UIHost is the name of the web UI. With UIServed, its TLS connections go to Options.HandOver; otherwise they fail.
	UIHost   string `json:",omitempty"`
	UIServed bool   `json:",omitempty"`
}

func (s *Settings) publicPort() uint16 { return cmp.Or(s.PublicPort, s.HTTPSPort) }

// publicHost returns a host as it appears in the URLs of clients.
func (s *Settings) publicHost(host string) string {
	if port := s.publicPort(); port != 443 {
		return host + ":" + strconv.Itoa(int(port))
	}
	return host
}

// Protocol is the protocol between the router and the tasks of a service.
type Protocol string

// The values of Protocol.
const (
	HTTP  Protocol = "http"
	H2C   Protocol = "h2c"
	HTTPS Protocol = "https"
)

func (p Protocol) scheme() string {
	if p == HTTPS {
		return "https"
	}
	return "http"
}

// Service is a service with its routes and its ready tasks.
type Service struct {
	Name   string
	Routes []Route
	// Redirects are hosts that are redirected to the host of the first route.
	Redirects []string `json:",omitempty"`
	Protocol  Protocol
	// Strip removes the route's path from requests.
	Strip bool `json:",omitempty"`
	// Allow lists the allowed clients; if it is empty, all are allowed.
	Allow []netip.Prefix `json:",omitempty"`
	// Authenticate requires the password of one of Users, which maps names to bcrypt hashes.
	Authenticate bool              `json:",omitempty"`
	Users        map[string]string `json:",omitempty"`
	// AllowPaths and UsersPaths limit Allow and Authenticate to some paths, unless they are empty.
	AllowPaths, UsersPaths []string `json:",omitempty"`
	// HidePassword removes the passwords of Users from requests. PassPreflight admits CORS preflights without one.
	HidePassword, PassPreflight bool `json:",omitempty"`
	// Timeout limits the wait for the headers of a response; zero means no limit.
	Timeout time.Duration `json:",omitempty"`
	Tasks   []Task        `json:",omitempty"`
	// OnDemand is set if the service may be scaled to zero: its held requests are reported, and wait longer.
	OnDemand bool `json:",omitempty"`

	// Auth replaces Authenticate, which is then set without Users, so that a router before 0.29.0 refuses every request.
	Auth *ForwardAuth `json:",omitempty"`
	// AuthServer makes the service answer the checks of services with the same Tenant, or of all if it is shared.
	AuthServer bool   `json:",omitempty"`
	Tenant     string `json:",omitempty"`
	// SessionCookies begin the names of the cookies of an AuthServer. One that has these, and no Tenant, is shared.
	SessionCookies []string `json:",omitempty"`
	// Headers are set in responses. An empty value removes the header.
	Headers map[string]string `json:",omitempty"`
	// Compress compresses text responses. Sticky keeps each client on one task.
	Compress, Sticky bool       `json:",omitempty"`
	RateLimit        *RateLimit `json:",omitempty"`
	// DownloadPause is how long a client may pause a download; zero for a minute.
	DownloadPause time.Duration `json:",omitempty"`
	// Maintenance replaces Tasks and OnDemand, which are then unset, so that a router before 1.3.0 serves no request.
	Maintenance *Maintenance `json:",omitempty"`
}

// Maintenance makes the router respond with a page in place of a service.
type Maintenance struct {
	// Stack is the key of its page in Config.Pages. Without such a page, the router has a default.
	Stack string
	// Allow lists the clients that still reach the tasks.
	Allow []netip.Prefix `json:",omitempty"`
	// Tasks and OnDemand are as in Service.
	Tasks    []Task `json:",omitempty"`
	OnDemand bool   `json:",omitempty"`
}

// Page is the body of a response, and its Content-Type.
type Page struct {
	Content []byte
	Type    string
}

// ForwardAuth lets another route decide whether a request is admitted.
type ForwardAuth struct {
	// Host, Path and Query are the address of the check. Path is not escaped, and Query is.
	Host, Path, Query string
	// Headers are the request headers that only the response to the check can set.
	Headers []string `json:",omitempty"`
	// Paths limits the check to some paths, unless it is empty.
	Paths []string `json:",omitempty"`
}

// RateLimit allows each client a number of requests at once, and as many again in each period.
type RateLimit struct {
	Requests int
	Period   time.Duration
	// Paths are those whose requests count; empty for all.
	Paths []string `json:",omitempty"`
}

// Route selects requests by host and path.
type Route struct {
	// Host is in lower case. A leading "*." matches one label.
	Host string
	// Path is a prefix of whole segments without a final slash; empty for all paths.
	Path string `json:",omitempty"`
	// Port is the port of the tasks; zero for Task.Port.
	Port uint16 `json:",omitempty"`
}

// Task is a task that is ready for requests.
type Task struct {
	ID, Name, Network string
	Addr              netip.Addr
	Port              uint16
	// Weight sets the task's share of the requests. Zero means 1.
	Weight uint32 `json:",omitempty"`
	// SpecVersion groups the responses of tasks.
	SpecVersion uint64 `json:",omitempty"`
}

// Certificate is a certificate chain and its private key, in PEM form.
type Certificate struct{ Chain, Key []byte }

// Merge applies an update to c.
func (c *Config) Merge(u Update) {
	if u.Complete || c.Services == nil || c.Certificates == nil || c.Pages == nil {
		c.Services, c.Certificates, c.Pages = map[string]*Service{}, map[string]*Certificate{}, map[string]*Page{}
	}
	if u.Settings != nil {
		c.Settings = *u.Settings
	}
	merge(c.Services, u.Services)
	merge(c.Certificates, u.Certificates)
	merge(c.Pages, u.Pages)
}

func merge[V any](into, changes map[string]*V) {
	for key, value := range changes {
		if value == nil {
			delete(into, key)
		} else {
			into[key] = value
		}
	}
}

// Snapshot returns the update that turns any Config into c. Later changes of c do not affect it.
func (c *Config) Snapshot() Update {
	return Update{
		Complete: true, Settings: new(c.Settings), Services: maps.Clone(c.Services), Certificates: maps.Clone(c.Certificates),
		Pages: maps.Clone(c.Pages),
	}
}

func contains(ranges []netip.Prefix, addr netip.Addr) bool {
	for _, r := range ranges {
		if r.Contains(addr) {
			return true
		}
	}
	return false
}
