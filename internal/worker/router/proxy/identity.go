package proxy

import (
	"net/http"
	"slices"
	"strings"
)

// identity describes the request headers that only an authentication server can set.
type identity struct {
	// names are canonical.
	names []string
	// reserved are the hyphenated names of the headers that are removed from a client's request.
	reserved []string
}

func newIdentity(names []string) identity {
	// Some authentication servers and frameworks prefer these to the request's real method and URL.
	id := identity{reserved: []string{"X-Original-Url", "X-Original-Uri", "X-Original-Method", "X-Original-Host", "X-Rewrite-Url"}}
	for _, name := range names {
		id.names = append(id.names, http.CanonicalHeaderKey(name))
		id.reserved = append(id.reserved, hyphenated(name))
	}
	return id
}

// reserves reports whether a name is a spelling of a header that clients must not set.
func (id *identity) reserves(name string) bool {
	return slices.ContainsFunc(id.reserved, func(reserved string) bool {
		return len(name) == len(reserved) && strings.EqualFold(hyphenated(name), reserved)
	})
}

// setIdentity replaces the identity in a request for a task by that in the response to its check, which is nil on an
// unguarded path. It must follow removeHopHeaders, with which a client can remove any header.
func (id *identity) setIdentity(out *http.Request, granted http.Header) {
	for name := range out.Header {
		if id.reserves(name) {
			delete(out.Header, name)
		}
	}
	for _, name := range id.names {
		if values := granted[name]; values != nil {
			out.Header[name] = values
		}
	}
	out.Trailer = nil // some servers merge trailers into the headers
}
