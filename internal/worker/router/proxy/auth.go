package proxy

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"sync"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

// passwords checks the passwords of one service and caches the correct ones, because bcrypt is slow by design.
type passwords struct {
	checking chan struct{} // holds a value while a password is checked

	mu sync.Mutex
	// verified holds, by user name, the digest of the last correct password together with the hash that it matched.
	verified map[string][sha256.Size]byte
}

func newPasswords() *passwords {
	return &passwords{checking: make(chan struct{}, 1), verified: map[string][sha256.Size]byte{}}
}

// authenticate checks the request's credentials. If it returns false, it has responded.
func (x *exchange) authenticate() bool {
	correct := false
	if user, password, ok := x.r.BasicAuth(); ok {
		// Clients take turns within a service, and services within the process, so that guessing delays others little.
		own := x.route.pool.passwords
		var err error
		correct, err = own.check(x.r.Context(), x.route.service.Users, user, password, x.conn.client.checking, own.checking, x.proxy.checks)
		if err != nil {
			x.refuse(http.StatusTooManyRequests, "too many passwords are being checked")
			return false
		}
	}
	if !correct {
		x.w.Header().Set("WWW-Authenticate", `Basic realm="Restricted", charset="UTF-8"`)
		x.refuse(http.StatusUnauthorized, "")
	}
	return correct
}

// check reports whether a password is correct. It runs bcrypt only while it holds a place in each of the semaphores,
// and fails if it does not get them within holdTimeout.
func (p *passwords) check(ctx context.Context, users map[string]string, user, password string, semaphores ...chan struct{}) (bool, error) {
	hash, known := users[user]
	digest := sha256.Sum256([]byte(hash + "\x00" + password))
	if p.cached(user, digest) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	for _, s := range semaphores {
		select {
		case s <- struct{}{}:
			defer func() { <-s }()
		case <-ctx.Done():
			return false, ctx.Err()
		}
		if p.cached(user, digest) { // by a concurrent request
			return true, nil
		}
	}
	if !known {
		for _, hash = range users { // takes as long as for a user who exists
			break
		}
	}
	rawsocket.WakeScheduler() // or other requests could wait for bcrypt
	correct := bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil && known
	if correct {
		p.mu.Lock()
		p.verified[user] = digest
		p.mu.Unlock()
	}
	return correct, nil
}

func (p *passwords) cached(user string, digest [sha256.Size]byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.verified[user]
	return subtle.ConstantTimeCompare(known[:], digest[:]) == 1
}
