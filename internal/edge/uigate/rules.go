// Package uigate authenticates browsers by login link and forwards only their web UI requests. Gate serves
// a single user on the local host; Team serves all users to whom an administrator gave a link.
//
// Other users can reach the port, and other sites can send requests to it through the browser. Links are
// therefore single-use, the Host header must belong to the gate, and cross-origin writes are rejected.
package uigate

import (
	_ "embed"
	"net/http"
	"strings"
)

//go:embed enter.html
var enterPage []byte

//go:embed enter.js
var enterScript []byte

// rules are the checks that every gate applies to requests.
type rules struct {
	// names returns why a Host header is rejected, or "". This guards against DNS rebinding.
	names func(host string) string
	// pages is the path prefix of the web UI. serve handles those paths, enter handles login codes, and leave signs out.
	pages               string
	enter, serve, leave http.HandlerFunc
	origin              http.CrossOriginProtection
}

// ServeHTTP implements [http.Handler].
func (g *rules) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	if refusal := g.names(r.Host); refusal != "" {
		http.Error(w, refusal, http.StatusMisdirectedRequest)
		return
	}
	if err := g.origin.Check(r); err != nil {
		http.Error(w, "Cross-origin write requests are not allowed.", http.StatusForbidden)
		return
	}
	switch {
	case r.URL.Path == g.pages+"signout" && r.Method == http.MethodPost:
		g.leave(w, r)
	case strings.HasPrefix(r.URL.Path, g.pages) && !strings.Contains(r.URL.Path, ".."): // ".." would escape the prefix
		g.serve(w, r)
	case r.URL.Path == "/" && r.Method == http.MethodPost:
		r.Body = http.MaxBytesReader(w, r.Body, maxCode)
		g.enter(w, r)
	case r.URL.Path == "/":
		h.Set("Content-Security-Policy", "default-src 'none'; script-src 'self'; connect-src 'self'; base-uri 'none'; frame-ancestors 'none'")
		h.Set("Content-Type", "text/html; charset=utf-8")
		_, _ = w.Write(enterPage) // the browser is gone if it cannot be written
	case r.URL.Path == "/enter.js":
		h.Set("Content-Type", "text/javascript; charset=utf-8")
		_, _ = w.Write(enterScript) // likewise
	default:
		http.NotFound(w, r)
	}
}

// maxCode bounds a request that brings a code.
const maxCode = 4 << 10
