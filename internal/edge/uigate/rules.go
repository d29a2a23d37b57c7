// Package uigate authenticates browsers and forwards only their web UI requests. Gate serves a single user on the local
// host. Team serves all users who have a link, or who sign in with an identity provider.
//
// Other users can reach the port, and other sites can send requests to it through the browser. Links are therefore
// single-use, the Host header must belong to the gate, and other origins can only navigate to a page.
package uigate

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// maxForm bounds the body of a request that is not for the web UI itself.
const maxForm = 4 << 10

// rules are the checks that every gate applies to requests.
type rules struct {
	renderer

	// admit returns why a request is refused, whoever sends it, or nil. It checks the Host header, against DNS rebinding.
	admit func(*http.Request) *Refusal
	// pages is the path prefix of the web UI. serve handles those paths, and leave signs out.
	pages        string
	serve, leave http.HandlerFunc
	// routes has all other paths.
	routes *http.ServeMux
}

// ServeHTTP implements [http.Handler].
func (g *rules) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, forms would send no Origin
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	if refusal := g.admit(r); refusal != nil {
		g.show(w, r, refusal.page())
		return
	}
	if isCrossOrigin(r) {
		g.show(w, r, forbidden("This request came from another site",
			"Cross-origin requests are not allowed. Open the web UI in a tab of its own."))
		return
	}
	_, pattern := g.routes.Handler(r)
	switch {
	case r.URL.Path == g.pages+"signout" && r.Method == http.MethodPost:
		g.leave(w, r)
	case g.isPage(r.URL.Path):
		g.serve(w, r)
	case pattern != "":
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		g.routes.ServeHTTP(w, r)
	default:
		g.show(w, r, page{Status: http.StatusNotFound, Title: "Page not found", Text: "The web UI has no page at this address.", Retry: "/"})
	}
}

// pagePath matches the form of the web UI's paths. The API answers others with JSON.
var pagePath = regexp.MustCompile(`^(live/|file/)?[^/]+$`)

// isPage reports whether the web UI answers a path, if only with its own error page.
func (g *rules) isPage(path string) bool {
	rest, ok := strings.CutPrefix(path, g.pages)
	return ok && pagePath.MatchString(rest) && !strings.Contains(path, "..") // ".." would escape the prefix
}

// isCrossOrigin reports whether another origin has caused a request, other than by following a link. That includes
// sibling subdomains, whose requests carry cookies in spite of SameSite.
func isCrossOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "same-origin", "none":
		return false
	case "": // WebSocket handshakes and old browsers have only Origin
		text := r.Header.Get("Origin")
		origin, err := url.Parse(text)
		return text != "" && (err != nil || origin.Host != r.Host)
	}
	isNavigation := r.Header.Get("Sec-Fetch-Mode") == "navigate" && r.Header.Get("Sec-Fetch-Dest") == "document"
	return !isNavigation || r.Method != http.MethodGet
}
