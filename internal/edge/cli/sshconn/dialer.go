package sshconn

import (
	"context"
	"net"
	"net/textproto"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/edge/multiplex"
)

const (
	// offer is a request that Serve answers itself, with accepted; yamux then carries all connections. An older server
	// passes it to the daemon, and the session remains one ordinary connection.
	offer    = "HEAD /_ping HTTP/1.1\r\nHost: skep\r\nSkep-Multiplex: yamux\r\n\r\n"
	accepted = "HTTP/1.1 101 Switching Protocols\r\n"

	// dialStdio connects a session to the API, with sudo if the socket $0 needs that. A host that has only the docker
	// client may still forward to a swarm.
	dialStdio = asRoot + `if skep=$(command -v skep); then ` +
		`if [ -S "$0" ] && [ ! -w "$0" ] && ! skep "$@" </dev/null >/dev/null 2>&1; then as_root "$skep" "$@"; fi; exec skep "$@"; fi; ` +
		`if command -v docker >/dev/null; then exec docker "$@"; fi; echo skep is not installed there, or not in the PATH >&2; exit 127`

	// retryPause is how long a failed login is not repeated. `ufw limit` blocks the sixth attempt in 30 seconds.
	retryPause = 7 * time.Second
)

// Dialer opens connections to the API of a server. It is safe for concurrent use.
type Dialer struct {
	server  *Server
	command []string
	closed  chan struct{}
	close   func()

	mu       sync.Mutex // held during a login, for which other callers wait
	session  *multiplex.Session
	failure  error
	failedAt time.Time
}

// Dialer returns a Dialer for Skep, whose socket is at defaultSocket unless the address names one, or for Docker Engine.
func (s *Server) Dialer(engine bool, defaultSocket string) *Dialer {
	socket, args := defaultSocket, []string{"system", "dial-stdio"}
	if strings.Trim(s.spec.Path, "/") != "" {
		socket, args = s.spec.Path, append([]string{"--host=unix://" + s.spec.Path}, args...)
	}
	command := []string{"sh", "-c", dialStdio, socket}
	if engine {
		command = []string{"docker"}
	}
	closed := make(chan struct{})
	return &Dialer{server: s, command: append(command, args...), closed: closed, close: sync.OnceFunc(func() { close(closed) })}
}

// Dial opens a connection. It logs in the first time, and again after the session was lost.
func (d *Dialer) Dial(ctx context.Context) (net.Conn, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.session != nil && !d.session.IsClosed() {
		return d.session.Open()
	}
	if d.failure != nil && time.Since(d.failedAt) < retryPause {
		return nil, d.failure
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-d.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	p, status, err := d.server.login(ctx, d.command, offer, "HTTP/1.")
	if err != nil {
		if ctx.Err() == nil {
			d.failure, d.failedAt = err, time.Now()
		}
		return nil, err
	}
	if _, err := textproto.NewReader(p.Reader).ReadMIMEHeader(); err != nil {
		return nil, &LoginError{d.server.URL(), p.lastWords()}
	}
	if status != accepted {
		return p, nil
	}
	d.session, err = multiplex.Client(p)
	if err != nil {
		return nil, err
	}
	return d.session.Open()
}

// IsMultiplexed reports whether connections share a login. That is known after the first.
func (d *Dialer) IsMultiplexed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.session != nil
}

// Close ends the session, or a login in progress.
func (d *Dialer) Close() {
	d.close()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.session != nil {
		d.session.Close()
	}
}
