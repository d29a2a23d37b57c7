package proxy

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
)

// A sticky session is a cookie with a digest of its task's ID, so all routers agree on it without shared state.

func shortDigest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}

// stickyCookie returns the name of a service's cookie; empty if it has none. Services can share a host, so each has its
// own name. The prefix keeps other hosts of the domain from setting the cookie.
func stickyCookie(s *Service) string {
	if !s.Sticky {
		return ""
	}
	return "__Host-skep-" + shortDigest(s.Name)
}

func bySession(tasks []*task) map[string]*task {
	sessions := make(map[string]*task, len(tasks))
	for _, t := range tasks {
		sessions[t.session] = t
	}
	return sessions
}

// session returns the value of the request's cookie; empty if it has none.
func (x *exchange) session() string {
	if x.route.stickyCookie == "" {
		return ""
	}
	cookie, err := x.r.Cookie(x.route.stickyCookie)
	if err != nil {
		return ""
	}
	return cookie.Value
}

// stick adds the cookie for the task that has responded, unless the client has it.
func (x *exchange) stick(h http.Header) {
	if x.route.stickyCookie == "" || x.task == nil || x.task.session == x.session() {
		return
	}
	// With a stricter SameSite, a POST from a payment or identity provider would move the session. The cookie grants nothing.
	h.Add("Set-Cookie", x.route.stickyCookie+"="+x.task.session+"; Path=/; Secure; HttpOnly; SameSite=None")
}
