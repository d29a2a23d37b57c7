package proxy

import (
	"net/http"
	"slices"
)

// responseHeaders converts Service.Headers. A header to remove has no values, which also keeps net/http from adding it.
func responseHeaders(values map[string]string) http.Header {
	if len(values) == 0 {
		return nil
	}
	h := http.Header{}
	for name, value := range values {
		if value == "" {
			h[http.CanonicalHeaderKey(name)] = nil
		} else {
			h.Set(name, value)
		}
	}
	return h
}

// editResponse sets the request's ID in a response, applies the route's headers, and adds the cookies of its
// authentication server.
func (x *exchange) editResponse(h http.Header) {
	h[requestIDHeader] = x.id[:]
	if x.route == nil {
		return
	}
	for name, values := range x.route.headers {
		if name != "Strict-Transport-Security" || x.secure() { // RFC 6797, section 7.2
			h[name] = slices.Clip(values) // all requests share them
		}
	}
	if cookies := x.granted["Set-Cookie"]; cookies != nil {
		h["Set-Cookie"] = slices.Concat(cookies, h["Set-Cookie"])
	}
	// A shared cache must store neither a refusal nor a session, whatever a label or the task allows.
	if h["Cache-Control"] != nil && (x.failure != "" || x.granted["Set-Cookie"] != nil) {
		h["Cache-Control"] = []string{"no-store"}
	}
}
