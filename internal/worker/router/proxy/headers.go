package proxy

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"unicode"
)

// removeHopHeaders removes the headers that apply to one connection only (RFC 9110, section 7.6.1).
func removeHopHeaders(h http.Header) {
	for _, list := range h["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			name = strings.TrimSpace(name)
			if !strings.EqualFold(name, "keep-alive") {
				h.Del(name)
			}
		}
	}
	for _, name := range [...]string{
		"Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding",
		"Upgrade",
	} {
		delete(h, name)
	}
}

// hasToken reports whether a header's comma-separated values include a token, in any case.
func hasToken(values []string, token string) bool {
	for _, list := range values {
		for item := range strings.SplitSeq(list, ",") {
			if strings.EqualFold(strings.TrimSpace(item), token) {
				return true
			}
		}
	}
	return false
}

// isForwardingHeader reports whether a canonical header name describes the client or its original request, with
// any punctuation.
func isForwardingHeader(name string) bool {
	if !strings.HasPrefix(name, "X") {
		return name == "Forwarded"
	}
	name = hyphenated(strings.ToLower(name))
	return name == "x-real-ip" || name == "x-request-id" || strings.HasPrefix(name, "x-forwarded-")
}

// hyphenated replaces all punctuation in a header name by hyphens. CGI and its successors turn a name into that of a
// variable, and then do not distinguish X.Real.IP or X_Real_IP from X-Real-IP.
func hyphenated(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return r
		}
		return '-'
	}, name)
}

// forwardedHTTPS reports whether a proxy received the request over HTTPS.
func forwardedHTTPS(h http.Header) bool {
	first, _, _ := strings.Cut(h.Get("X-Forwarded-Proto"), ",")
	return strings.EqualFold(strings.TrimSpace(first), "https")
}

// removeForgeable removes the forwarding headers that the client could have written. A proxy passes on those that it does
// not set itself.
func (x *exchange) removeForgeable() {
	h, trusted := x.r.Header, x.table.TrustedHeaders
	chain := h["X-Forwarded-For"]
	for name := range h {
		switch {
		case !isForwardingHeader(name):
		case !x.trusted || name != hyphenated(name):
			delete(h, name)
		case slices.Contains(trusted, strings.ToLower(name)):
		case len(trusted) > 0, name == "X-Real-Ip" && chain != nil:
			delete(h, name)
		}
	}
	if x.trusted && chain != nil && h["X-Forwarded-For"] == nil && x.client.IsValid() {
		h["X-Forwarded-For"] = []string{x.client.String()}
	}
}

// removeOriginalRequest removes what a trusted proxy has said about the request's target, so that a task serves
// the request that an authentication server has checked.
func removeOriginalRequest(h http.Header) {
	for _, name := range [...]string{"X-Forwarded-Host", "X-Forwarded-Uri", "X-Forwarded-Method", "Forwarded"} {
		delete(h, name)
	}
}

// rewriteHeaders turns the request's headers into those for a task.
func (x *exchange) rewriteHeaders() {
	h := x.r.Header
	trailers := hasToken(h["Te"], "trailers")
	removeHopHeaders(h)
	delete(h, "Proxy") // CGI would expose it as HTTP_PROXY
	x.removeForgeable()
	if x.route.auth != nil {
		removeOriginalRequest(h)
	}
	values := make([]string, 0, 8) // one allocation for all values
	set := func(name, value string) {
		values = append(values, value)
		h[name] = slices.Clip(values[len(values)-1:])
	}
	setDefault := func(name, value string) {
		if h[name] == nil {
			set(name, value)
		}
	}
	extend := func(name, value string) {
		if earlier := h[name]; earlier != nil {
			value = strings.Join(earlier, ", ") + ", " + value
		}
		set(name, value)
	}
	client := x.conn.peerText
	if x.client != x.conn.peer && x.client.IsValid() {
		client = x.client.String()
	}
	if h["X-Forwarded-For"] == nil || h["Forwarded"] != nil { // otherwise it would name a proxy as the client
		extend("Forwarded", x.forwardedElement())
	}
	extend("X-Forwarded-For", x.conn.peerText)
	setDefault("X-Real-Ip", client)
	setDefault("X-Forwarded-Proto", "https")
	setDefault("X-Forwarded-Host", x.r.Host)
	setDefault("X-Forwarded-Port", cmp.Or(x.port, "443"))
	setDefault("User-Agent", "") // or net/http would add its own
	if x.route.service.Strip && x.route.Path != "" {
		set("X-Forwarded-Prefix", x.route.Path)
	}
	if trailers { // gRPC requires it
		set("Te", "trailers")
	}
}

// forwardedElement describes this hop for the Forwarded header (RFC 7239). validHost allows no quotes in a host.
func (x *exchange) forwardedElement() string {
	if x.conn.peer.Is6() {
		return `for="[` + x.conn.peerText + `]";host="` + x.r.Host + `";proto=https`
	}
	return "for=" + x.conn.peerText + `;host="` + x.r.Host + `";proto=https`
}
