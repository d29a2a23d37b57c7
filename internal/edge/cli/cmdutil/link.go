package cmdutil

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
	"github.com/skep-dev/skep/internal/edge/multiplex"
)

// timeouts bound the wait for a connection, and for any data from a daemon. answer bounds the wait for each response
// during the choice of a manager.
type timeouts struct{ connect, answer, silence time.Duration }

// link opens the connections of a command to one daemon.
type link struct {
	*watchdog

	timeouts timeouts
	isTLS    bool
	// proxied is set if the daemon is reached through a proxy. Docker's client then opens the connections itself.
	proxied *Endpoint
}

// newLink does not connect yet. The link ends with the command.
func (a *App) newLink(e Endpoint, limits timeouts) (*link, error) {
	w := &watchdog{host: e.Host, timeout: limits.silence, warn: a.Warn, canProbe: func() bool { return !a.NoWatchdog }}
	l := &link{watchdog: w, timeouts: limits}
	a.sessions = append(a.sessions, w)
	if e.hasProxy() {
		l.proxied = &e
		w.dial = func(context.Context) (net.Conn, error) {
			return nil, fmt.Errorf("a running command cannot switch to %s, which is behind a proxy: repeat the command", e.Host)
		}
		return l, nil
	}
	if strings.HasPrefix(e.Host, sshconn.Scheme) {
		server, err := a.SSHServer(e.Host)
		if err != nil {
			return nil, err
		}
		server.ConnectTimeout = limits.connect
		d := server.Dialer(e.Engine, strings.TrimPrefix(daemonconfig.DefaultHost, "unix://"))
		a.sessions = append(a.sessions, d)
		w.host, w.dial, w.canProbe = server.URL(), d.Dial, d.IsMultiplexed
		return l, nil
	}
	config, err := e.tlsConfig()
	if err != nil {
		return nil, err
	}
	address, isTCP := strings.CutPrefix(e.Host, "tcp://")
	l.isTLS = isTCP && config != nil
	if l.isTLS && !a.SeparateConnections {
		address, _, _ = strings.Cut(address, "/")
		d := multiplex.NewTLSDialer(address, config)
		a.sessions = append(a.sessions, d)
		w.dial = dialWithin(limits.connect, d.Dial)
		return l, nil
	}
	direct, err := Dial(e)
	if err != nil {
		return nil, err
	}
	w.dial = dialWithin(limits.connect, direct.Dialer())
	return l, nil
}

func dialWithin(timeout time.Duration, dial dialFunc) dialFunc {
	return func(ctx context.Context) (net.Conn, error) {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		conn, err := dial(limited)
		if err != nil && limited.Err() != nil && ctx.Err() == nil { // callers must not take this timeout for their own
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.ErrDeadlineExceeded}
		}
		return conn, err
	}
}

// client returns a client that has the link's address, and gets its connections from dial.
func (l *link) client(dial dialFunc) (c *client.Client, _ error) {
	if l.proxied != nil {
		return Dial(*l.proxied)
	}
	open := func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) }
	// Docker's client takes DialContext for the connections that it upgrades.
	transport := &http.Transport{DialContext: open, DialTLSContext: open, DisableCompression: strings.HasPrefix(l.host, "unix://")}
	reconnect := func(r *http.Response) {
		if r.StatusCode == http.StatusServiceUnavailable { // the next connection may go to another manager
			_ = c.Close() // only idle connections
		}
	}
	opts := []client.Opt{client.WithHost(l.host), client.WithHTTPResponseHook(reconnect)}
	if l.isTLS {
		opts = append(opts, client.WithScheme("https"))
	} else {
		transport.MaxIdleConns, transport.IdleConnTimeout = 6, 30*time.Second // as in Docker's client
	}
	return newClient(l.host, append(opts, withTransport(transport))...)
}

// Warn prints a warning on standard error.
func (a *App) Warn(text string) {
	_, _ = fmt.Fprintln(a.Err, "WARNING: "+text) // a write error cannot be reported
}
