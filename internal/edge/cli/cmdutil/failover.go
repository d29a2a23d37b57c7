package cmdutil

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/client"
)

// failover opens connections to one of several managers of a swarm. It chooses another only before it opens a connection,
// so it never repeats a request. It is safe for concurrent use.
type failover struct {
	// links have short timeouts. One is replaced by its counterpart in patient if that reaches a slow manager.
	links, patient []*link
	// swarm is nil if TLS proves which swarm a manager belongs to.
	swarm *knownSwarm
	warn  func(text string)

	mu       sync.Mutex // held during a choice, for which other callers wait
	current  int
	failure  error
	failedAt time.Time
}

// dialManagers returns a client of the first usable manager of an endpoint that has several.
func (a *App) dialManagers(ctx context.Context, e Endpoint) (*client.Client, error) {
	f := &failover{warn: a.Warn}
	if !e.hasOwnTLS() {
		f.swarm = a.knownSwarm(e.Hosts())
	}
	for _, host := range e.Hosts() {
		l, err := a.newLink(e.at(host), timeouts{connect: 4 * time.Second, answer: 4 * time.Second, silence: 15 * time.Second})
		if err != nil {
			return nil, err
		}
		patient, err := a.newLink(e.at(host), timeouts{connect: 10 * time.Second, answer: 20 * time.Second, silence: 30 * time.Second})
		if err != nil {
			return nil, err
		}
		f.links, f.patient = append(f.links, l), append(f.patient, patient)
	}
	if err := f.choose(ctx); err != nil {
		return nil, err
	}
	return f.links[f.current].client(f.Dial)
}

// Dial opens a connection to the current manager, or else to another.
func (f *failover) Dial(ctx context.Context) (net.Conn, error) {
	f.mu.Lock()
	l := f.links[f.current]
	f.mu.Unlock()
	if !l.suspect.Load() {
		conn, err := l.Dial(ctx)
		if err == nil || ctx.Err() != nil {
			return conn, err
		}
		l.suspect.Store(true)
	}
	l, err := f.replace(ctx)
	if err != nil {
		return nil, err
	}
	return l.Dial(ctx)
}

// replace returns the manager to use after a failure, which may be the same one.
func (f *failover) replace(ctx context.Context) (*link, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.links[f.current].suspect.Load() { // another caller has chosen
		return f.links[f.current], nil
	}
	if time.Since(f.failedAt) > failurePause {
		// A short timeout of the request must not restart the choice again and again.
		f.failure = f.choose(context.WithoutCancel(ctx))
		if f.failure != nil {
			f.failedAt = time.Now()
		}
	}
	return f.links[f.current], f.failure
}

// NoManagerError reports that none of the managers that the client knows can be used.
type NoManagerError struct{ Reasons []string }

// Error lists the reason for each.
func (e *NoManagerError) Error() string {
	return "no manager is available:\n  " + strings.Join(e.Reasons, "\n  ") +
		"\ncheck your network, start one of them, or name another with -H"
}
