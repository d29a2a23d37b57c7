package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Options configure a Proxy.
type Options struct {
	Limits Limits
	// Dial connects to a task; nil uses TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// HandOver takes a connection for the web UI; nil refuses those. It must not block, and must duplicate the socket,
	// which is closed when it returns.
	HandOver func(c net.Conn, h Handover)
	// Log is required. Errors that clients cause are not logged.
	Log *slog.Logger
}

// Proxy routes requests to tasks.
type Proxy struct {
	opts     Options
	tls      *tls.Config
	table    atomic.Pointer[table]
	clients  *clients
	accepted *handoff
	proxied  *handoff  // like accepted, for trusted proxies
	buffers  sync.Pool // of *buffer
	encoders encoders
	checks   chan struct{} // holds a value for each running password check
	changed  chan struct{} // signaled when Report has news
	retiring atomic.Bool

	mu       sync.Mutex
	config   Config
	pools    map[string]*pool // by service ID, including removed services until their last request is reported
	draining map[*task]bool   // removed tasks that may have requests in flight
}

// buffer is used to copy bodies.
type buffer [32 << 10]byte

// New returns a Proxy without routes.
func New(opts Options) *Proxy {
	if opts.Dial == nil {
		opts.Dial = new(net.Dialer).DialContext
	}
	p := &Proxy{
		opts: opts, clients: newClients(opts.Limits), accepted: newHandoff(), proxied: newHandoff(),
		buffers: sync.Pool{New: func() any { return new(buffer) }},
		checks:  make(chan struct{}, max(2, runtime.GOMAXPROCS(0)/2)), changed: make(chan struct{}, 1),
		pools: map[string]*pool{}, draining: map[*task]bool{},
	}
	p.tls = p.tlsConfig()
	p.table.Store(new(table))
	return p
}

// Run serves the connections that Accept accepts until ctx is done, and then closes them.
func (p *Proxy) Run(ctx context.Context) error {
	proxied := make(chan error, 1)
	go func() { proxied <- p.serveAll(ctx, p.proxied, proxyIdleTimeout) }()
	err := errors.Join(p.serveAll(ctx, p.accepted, idleTimeout), p.proxied.Close(), <-proxied)
	p.clients.closeAll()
	p.Update(Update{Complete: true}) // closes the pooled connections
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the listeners fail because they were closed
	}
	return err
}

// serveAll serves the connections of a listener until ctx is done.
func (p *Proxy) serveAll(ctx context.Context, l net.Listener, idle time.Duration) error {
	server := &http.Server{
		Handler:           http.HandlerFunc(p.serve),
		ReadHeaderTimeout: headerTimeout, IdleTimeout: idle, MaxHeaderBytes: maxHeaderBytes,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxStreams, WriteByteTimeout: progressTimeout, MaxReadFrameSize: maxFrameBytes,
			MaxReceiveBufferPerStream: uploadWindow, MaxReceiveBufferPerConnection: 2 * uploadWindow,
		},
		DisableGeneralOptionsHandler: true,
		ErrorLog:                     slog.NewLogLogger(panicsOnly{p.opts.Log.Handler()}, slog.LevelError),
		ConnContext:                  withConn,
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	return server.Serve(l)
}

// panicsOnly drops the messages of net/http about failed handshakes and protocol errors, with which any client could
// fill the disk.
type panicsOnly struct{ slog.Handler }

func (h panicsOnly) Handle(ctx context.Context, r slog.Record) error {
	if !strings.Contains(r.Message, "panic serving") {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// Update changes the configuration. Once it returns, no new request is sent to a task that was removed.
func (p *Proxy) Update(u Update) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.config.Merge(u)
	for id := range p.config.Services {
		if p.pools[id] == nil {
			p.pools[id] = newPool(p)
		}
	}
	for id, pool := range p.pools {
		for _, t := range pool.configure(p.config.Services[id], p.config.Settings.Networks) {
			p.draining[t] = true
		}
	}
	p.table.Store(newTable(&p.config, p.pools, p.table.Load()))
}

// Snapshot returns the update that recreates the configuration.
func (p *Proxy) Snapshot() Update {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.config.Snapshot()
}

// Retire asks each client to reconnect after its next response, and returns a channel that is closed when no
// connection is left. All calls of Accept must have returned. Idle connections are left to their timeout, because
// closing one could lose a request that is in transit.
func (p *Proxy) Retire() <-chan struct{} {
	p.retiring.Store(true)
	return p.clients.drained()
}

// Changed returns a channel that is signaled when a request has ended or is held since the last Report.
func (p *Proxy) Changed() <-chan struct{} { return p.changed }

func (p *Proxy) notify() {
	select {
	case p.changed <- struct{}{}:
	default: // already signaled
	}
}

// Report is the state of a Proxy, and its activity since the previous Report.
type Report struct {
	// Busy lists the IDs of removed tasks that have requests in flight, sorted.
	Busy []string `json:",omitempty"`
	// Awaited lists the IDs of the on-demand services whose requests are held, in any order.
	Awaited []string `json:",omitempty"`
	// Faults describe the parts of the configuration that cannot be used.
	Faults []string `json:",omitempty"`
	// Activity is keyed by service ID.
	Activity map[string]*Activity `json:",omitempty"`
	// Connections is the number of open client connections.
	Connections int `json:",omitempty"`
	// Refused counts the connections that were closed because of a limit.
	Refused uint64 `json:",omitempty"`
}

// Report returns the current state, and resets the record of activity.
func (p *Proxy) Report() Report {
	r := Report{Faults: p.table.Load().faults, Activity: map[string]*Activity{}}
	r.Connections, r.Refused = p.clients.report()
	p.mu.Lock()
	defer p.mu.Unlock()
	for t := range p.draining {
		if t.inFlight.Load() > 0 {
			r.Busy = append(r.Busy, t.ID)
		} else {
			delete(p.draining, t)
		}
	}
	slices.Sort(r.Busy)
	r.Busy = slices.Compact(r.Busy)
	for id, pool := range p.pools {
		unused := p.config.Services[id] == nil && pool.requests.read().InFlight == 0
		if a := pool.recorder.take(); a != nil {
			r.Activity[id] = a
		}
		if pool.awaited() {
			r.Awaited = append(r.Awaited, id)
		}
		if unused {
			delete(p.pools, id)
		}
	}
	return r
}

// Services returns the counters of the services that have had requests, by ID. It never returns nil.
func (p *Proxy) Services() map[string]ServiceStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := map[string]ServiceStats{}
	for id, pool := range p.pools {
		if s := pool.requests.read(); s.Started > 0 {
			out[id] = s
		}
	}
	return out
}

// Tasks returns the counters of all tasks that receive requests.
func (p *Proxy) Tasks() []TaskStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []TaskStats
	for id, pool := range p.pools {
		for _, t := range pool.members.Load().tasks {
			out = append(out, t.stats(id))
		}
	}
	return out
}
