package cmdutil

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// infoTimeout is how long a manager may take to find out that it has no leader.
const infoTimeout = 6 * time.Second

var errNoLeader = errors.New("it has no leader")

// failover opens connections to one of several managers of a swarm. It chooses another only before it opens a connection,
// so it never repeats a request. It is safe for concurrent use.
type failover struct {
	links []*link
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
		l, err := a.newLink(e.at(host), timeouts{connect: 4 * time.Second, silence: 15 * time.Second})
		if err != nil {
			return nil, err
		}
		f.links = append(f.links, l)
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
		if f.failure = f.choose(context.WithoutCancel(ctx)); f.failure != nil {
			f.failedAt = time.Now()
		}
	}
	return f.links[f.current], f.failure
}

// choose selects the first manager that has a leader, beginning with the current one. If there is none, it selects one
// without a leader, which can report what is wrong.
func (f *failover) choose(ctx context.Context) error {
	var reasons []string
	chosen := -1
	for n := range f.links {
		i := (f.current + n) % len(f.links)
		err := f.check(ctx, f.links[i])
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err == nil || chosen < 0 && errors.Is(err, errNoLeader) {
			chosen = i
		}
		if err == nil {
			break
		}
		cause := strings.TrimPrefix(ErrorText(err.Error()), "connect to "+f.links[i].host+": ")
		reasons = append(reasons, f.links[i].host+": "+strings.ReplaceAll(cause, "\n", "; "))
	}
	if chosen < 0 {
		return &NoManagerError{Reasons: reasons}
	}
	if chosen != f.current {
		f.warn(fmt.Sprintf("switched to the manager at %s\n  %s", f.links[chosen].host, strings.Join(reasons, "\n  ")))
	}
	f.current = chosen
	f.links[chosen].suspect.Store(false)
	return nil
}

// check fails unless the daemon of a link is a working manager of the right swarm.
func (f *failover) check(ctx context.Context, l *link) error {
	conn, err := l.Dial(ctx) // without a timeout of its own, because ssh may ask the user
	if err != nil {
		return err
	}
	_ = conn.Close() // the session stays
	c, err := l.client(l.Dial)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // only idle connections
	s, err := swarmOf(ctx, c, l.timeouts.connect)
	isRefusal := errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err)
	switch {
	case isRefusal && f.swarm == nil:
		return nil // all managers would refuse, and the command reports it
	case errors.Is(err, context.DeadlineExceeded):
		return errors.New("its daemon does not respond")
	case err != nil:
		return err
	case s.LocalNodeState == swarm.LocalNodeStateLocked:
		return errors.New("it is locked: run `skep unlock` there")
	case !s.ControlAvailable:
		return errors.New("it is not a manager")
	case s.Cluster == nil:
		return errNoLeader
	case f.swarm != nil:
		return f.swarm.verify(s.Cluster.ID)
	}
	return nil
}

// swarmOf returns the membership of a daemon that responds to a ping in time.
func swarmOf(ctx context.Context, c *client.Client, pingTimeout time.Duration) (swarm.Info, error) {
	ping, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if _, err := c.Ping(ping, client.PingOptions{NegotiateAPIVersion: true}); err != nil {
		return swarm.Info{}, err
	}
	ctx, cancel = context.WithTimeout(ctx, infoTimeout)
	defer cancel()
	info, err := c.Info(ctx, client.InfoOptions{})
	return info.Info.Swarm, err
}

// NoManagerError reports that none of the managers that the client knows can be used.
type NoManagerError struct{ Reasons []string }

// Error lists the reason for each.
func (e *NoManagerError) Error() string {
	return "no manager is available:\n  " + strings.Join(e.Reasons, "\n  ") +
		"\ncheck your network, start one of them, or name another with -H"
}
