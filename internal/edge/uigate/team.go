package uigate

import (
	"context"
	"net/http"
)

// teamCookie holds a browser's session. The __Host- prefix makes browsers accept it only from this host and
// send it only over TLS.
const teamCookie = "__Host-skep"

// NoManager is the refusal of a Door that has no user data. Unlike the others, it may be temporary.
const NoManager = "This node is not a manager at the moment, or no link has been created yet. Try another manager."

// Door is the authentication backend of a team gate.
type Door interface {
	// Foreign returns why a Host header is rejected, or "" if the gate's certificate covers it.
	Foreign(host string) string
	// Enter exchanges a link's code for a session. Had is the browser's current session, or "", and code is ""
	// if the browser has no link. A refusal is shown to the user.
	Enter(ctx context.Context, code, had string) (session, refusal string)
	// Session returns r authenticated as the session's user, and a function to call after the
	// response; or why the session is invalid.
	Session(r *http.Request, session string) (authenticated *http.Request, done func(), refusal string)
	// Leave revokes a session and its link. A session that has already ended is no error.
	Leave(ctx context.Context, session string) error
}

// Team returns a gate for all users who were given a link. Web UI requests go to next.
func Team(door Door, next http.Handler) http.Handler {
	return &rules{
		names: door.Foreign, pages: pages,
		enter: func(w http.ResponseWriter, r *http.Request) {
			session, refusal := door.Enter(r.Context(), r.FormValue("code"), SessionOf(r))
			if refusal != "" {
				http.Error(w, refusal, http.StatusForbidden)
				return
			}
			// Lax, because users share links to pages. Following one changes nothing.
			http.SetCookie(w, &http.Cookie{
				Name: teamCookie, Value: session, Path: "/", Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode,
			})
			_, _ = w.Write([]byte(pages + "overview")) // the browser is gone if it cannot be written
		},
		leave: func(w http.ResponseWriter, r *http.Request) {
			if err := door.Leave(r.Context(), SessionOf(r)); err != nil {
				http.Error(w, "You are still signed in: "+err.Error(), http.StatusServiceUnavailable)
				return
			}
			http.SetCookie(w, &http.Cookie{Name: teamCookie, Path: "/", MaxAge: -1, Secure: true, HttpOnly: true, SameSite: http.SameSiteLaxMode})
			_, _ = w.Write([]byte("You have signed out. Ask an administrator for another link.")) // the browser may be gone
		},
		serve: func(w http.ResponseWriter, r *http.Request) {
			authenticated, done, refusal := door.Session(r, SessionOf(r))
			if refusal == NoManager {
				w.Header().Set("Retry-After", "1") // open pages keep reconnecting
			}
			if refusal != "" {
				http.Error(w, refusal, http.StatusForbidden)
				return
			}
			defer done()
			authenticated.Header.Del("Cookie")
			next.ServeHTTP(w, authenticated)
		},
	}
}

// SessionOf returns the session that a browser has sent to a team gate, or "".
func SessionOf(r *http.Request) string {
	cookie, err := r.Cookie(teamCookie)
	if err != nil {
		return ""
	}
	return cookie.Value
}
