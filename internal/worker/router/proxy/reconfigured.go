package proxy

import (
	"errors"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"time"
)

// This file handles a request whose service was reconfigured while it waited: for its body, a ready task or a connection.
// Its route is then from an earlier table than its task.

// grantLifetime is how long after its forward authentication a request may be sent to a task. The user may sign out.
const grantLifetime = time.Second

var errRouteChanged = errors.New("the route was changed while the request was waiting")

// credentials are the headers of a request that guards read, and that the router may withhold from its task.
type credentials struct{ authorization, cookie []string }

// currentTable returns a table that is not older than a service that a pool has returned.
func (x *exchange) currentTable(acquired *Service) *table {
	if acquired != x.route.service { // Update changes the pools before the table
		x.proxy.mu.Lock()
		defer x.proxy.mu.Unlock()
	}
	return x.proxy.table.Load()
}

// followRoute moves the exchange to the current table, and reports whether it must pass its guards again. It fails if
// the request would no longer take the same route to the same service.
func (x *exchange) followRoute(acquired *Service) (mustCheck bool, err error) {
	isGrantOld := !x.grantedAt.IsZero() && time.Since(x.grantedAt) > grantLifetime
	t, old := x.currentTable(acquired), x.route
	if t == x.table {
		return isGrantOld, nil
	}
	now, _ := x.routeIn(t)
	switch {
	case now == nil || now.pool != old.pool || now.address != old.address || now.service.Strip != old.service.Strip:
		return false, errRouteChanged
	case x.checked != nil && (now.guarded() || !now.service.AuthServer):
		return false, errRouteChanged
	case x.trusted && now.guarded() && !slices.Equal(t.TrustedProxies, x.table.TrustedProxies): // they have named the client
		return false, errRouteChanged
	}
	x.table, x.route = t, now
	return x.checked == nil && (isGrantOld || !sameGuards(old.service, now.service)), nil
}

// routeIn returns the request's route in a table, or nil, and the path after its prefix.
func (x *exchange) routeIn(t *table) (r *route, rest string) {
	s := t.site(x.host)
	if s == nil {
		return nil, ""
	}
	r, rest, unambiguous := s.match(x.path)
	if !unambiguous {
		return nil, ""
	}
	return r, rest
}

// sameGuards reports whether two configurations of a service admit the same requests, and pass on the same credentials.
func sameGuards(a, b *Service) bool {
	sameAddresses := slices.Equal(a.Allow, b.Allow) && slices.Equal(a.AllowPaths, b.AllowPaths)
	samePasswords := a.Authenticate == b.Authenticate && maps.Equal(a.Users, b.Users) && slices.Equal(a.UsersPaths, b.UsersPaths) &&
		a.HidePassword == b.HidePassword && a.PassPreflight == b.PassPreflight
	return sameAddresses && samePasswords && a.Tenant == b.Tenant && reflect.DeepEqual(a.Auth, b.Auth)
}

// readmit applies the guards of the current route to a request that has passed those of an earlier one, and returns
// what to send to a task. If it returns nil, it has responded.
func (x *exchange) readmit(out *http.Request, earlier *route) *http.Request {
	x.r, out = x.r.WithContext(x.r.Context()), out.WithContext(x.r.Context()) // the transport may still read the earlier ones
	h := out.Header.Clone()
	x.r.Header, out.Header = h, h
	if earlier.auth != nil {
		earlier.auth.setIdentity(out, nil)
	}
	for name, values := range map[string][]string{"Authorization": x.credentials.authorization, "Cookie": x.credentials.cookie} {
		if values != nil {
			h[name] = values
		}
	}
	x.granted, x.grantedAt = nil, time.Time{}
	if _, rest := x.routeIn(x.table); !x.checkAddress(rest) || !x.checkIdentity(rest) {
		return nil
	}
	if x.route.auth != nil && earlier.auth == nil && x.trusted {
		removeOriginalRequest(h)
		h["X-Forwarded-Host"] = []string{x.r.Host}
	}
	x.identify(out)
	return out
}

// setTarget addresses a request. It replaces the URL, which the request of an earlier attempt shares.
func setTarget(out *http.Request, protocol Protocol, authority string) {
	if scheme := protocol.scheme(); out.URL.Scheme != scheme || out.URL.Host != authority {
		out.URL = new(*out.URL)
		out.URL.Scheme, out.URL.Host = scheme, authority
	}
}
