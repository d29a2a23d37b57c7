package proxy

import (
	"errors"
	"net/http"
)

// This file handles a request whose service was reconfigured while it waited: for its body, a ready task or a connection.
// Its route is then from an earlier table than its task.

var errGuardAdded = errors.New("the route got a guard while the request was waiting")

// authorityIn returns the authority of a route in the current configuration of its service. If that no longer has the
// route, it returns the former authority and false.
func (r *route) authorityIn(current *Service) (authority string, routed bool) {
	if current == r.service {
		return r.authority, true
	}
	for _, spec := range current.Routes {
		if spec.Host == r.Host && spec.Path == r.Path {
			return authorityOf(spec), true
		}
	}
	return r.authority, false
}

// lacksGuardOf reports whether the current configuration has a kind of guard that the route's requests have not passed.
func (r *route) lacksGuardOf(current *Service) bool {
	lacksAllowList := len(r.service.Allow) == 0 && len(current.Allow) > 0
	lacksPassword := !r.service.Authenticate && current.Authenticate
	lacksForwardAuth := r.service.Auth == nil && current.Auth != nil
	return lacksAllowList || lacksPassword || lacksForwardAuth
}

// setTarget addresses a request. It replaces the URL, which the request of an earlier attempt shares.
func setTarget(out *http.Request, protocol Protocol, authority string) {
	if scheme := protocol.scheme(); out.URL.Scheme != scheme || out.URL.Host != authority {
		out.URL = new(*out.URL)
		out.URL.Scheme, out.URL.Host = scheme, authority
	}
}
