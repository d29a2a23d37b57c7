package proxy

import (
	"net/http"
	"slices"
)

// admit applies the client's limit, the route's guards and its maintenance. rest is the path after the route's prefix.
// If it returns false, it has responded.
func (x *exchange) admit(clientRequests int64, rest string) bool {
	if !x.trusted && clientRequests > int64(x.proxy.opts.Limits.ClientRequests) {
		x.refuse(http.StatusTooManyRequests, "the client has too many requests in flight")
		return false
	}
	if !x.checkAddress(rest) {
		return false
	}
	if x.getsPage(x.route.service) {
		x.respondWithPage()
		return false
	}
	if x.route.buckets != nil && x.below(x.route.ratePaths, rest) && !x.withinRate() {
		return false
	}
	x.credentials = credentials{x.r.Header["Authorization"], x.r.Header["Cookie"]}
	return x.checkIdentity(rest)
}

// checkAddress applies the route's allow-list. If it returns false, it has responded.
func (x *exchange) checkAddress(rest string) bool {
	if allow := x.route.service.Allow; len(allow) > 0 && !contains(allow, x.client) && x.below(x.route.allowPaths, rest) {
		x.refuse(http.StatusForbidden, "the client's address is not allowed")
		return false
	}
	return true
}

// checkIdentity applies the route's passwords or its forward authentication. If it returns false, it has responded.
func (x *exchange) checkIdentity(rest string) bool {
	s := x.route.service
	switch {
	case x.route.auth != nil:
		return !x.below(x.route.auth.paths, rest) || x.checkAuth()
	case !s.Authenticate:
		return true
	case x.below(x.route.usersPaths, rest) && (!s.PassPreflight || !isPreflight(x.r)) && !x.authenticate():
		return false
	}
	// Browsers also send a password to the paths beside the one that asked for it.
	if user, _, _ := x.r.BasicAuth(); s.HidePassword && s.Users[user] != "" {
		delete(x.r.Header, "Authorization")
	}
	return true
}

// below reports whether a guard that is limited to some paths applies. It does if any server could read the client's
// path, or the one that the task gets, as one of them.
func (x *exchange) below(paths [][]string, rest string) bool {
	matches := func(path string) bool {
		loose := looseReadings(path)
		return slices.ContainsFunc(paths, loose.below)
	}
	return len(paths) == 0 || matches(x.path) || x.route.service.Strip && matches(rest)
}

// isPreflight reports whether a request is a CORS preflight, which browsers send without credentials.
func isPreflight(r *http.Request) bool {
	return r.Method == http.MethodOptions && r.ContentLength == 0 && r.Header.Get("Origin") != "" &&
		r.Header.Get("Access-Control-Request-Method") != ""
}
