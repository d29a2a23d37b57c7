package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/checks"
)

// Config holds the settings and dependencies of a Server.
type Config struct {
	// Hosts are where the API listens: unix://PATH or tcp://HOST:PORT.
	Hosts []string
	// Group is the name or number of the group that may use the unix sockets. Empty means the groups docker and skep.
	Group string
	// DockerSocket serves the API too; nil for none.
	DockerSocket *DockerSocket
	// Listeners also serve the API, unencrypted. The Server closes them.
	Listeners []net.Listener
	// AnyClient lets clients without a certificate use tcp hosts, and Clear serves these without TLS.
	AnyClient, Clear bool
	// UIAddr serves the web UI over TLS; empty disables it.
	UIAddr string
	// UIConnections are the TLS connections for the name of the web UI, from the node's router; nil without a router.
	UIConnections <-chan net.Conn
	// LinkHost replaces the manager's address in access links; empty keeps that.
	LinkHost string
	// TLSFiles returns the certificate files that are in effect.
	TLSFiles func() TLSFiles
	// Listen binds a configured TCP address, and ListenForUsers one that the swarm has reserved for its users.
	Listen, ListenForUsers func(ctx context.Context, addr string) (net.Listener, error)
	// SocketCreated is called each time that a unix socket has been created.
	SocketCreated func(ctx context.Context, path string)
	// Now returns the time at which certificates and links are validated.
	Now func() time.Time
	// Audit records the use of web UI links; nil for none.
	Audit *audit.Log
	Log   *slog.Logger
}

// TLSFiles names the certificate and key of tcp hosts and the web UI, and the CA that signs the certificates of clients.
type TLSFiles struct{ Cert, Key, CACert string }

// Server serves an API on the daemon's sockets and ports, to the swarm's users and tasks, and to browsers.
type Server struct {
	cfg      *Config
	users    *userServer
	browsers *browsers
	certs    *apiCerts
	name     *publicName
	// api is what Start serves; nil before.
	api atomic.Pointer[API]
	// started is closed once api is set.
	started chan struct{}
}

// New returns a Server that does not listen yet.
func New(cfg Config) *Server {
	users := newUserServer(&cfg)
	return &Server{
		cfg: &cfg, users: users, browsers: &browsers{users: users}, certs: &apiCerts{cfg: &cfg, users: users}, started: make(chan struct{}),
		name: &publicName{cfg: &cfg},
	}
}

// Users returns the swarm's users as this manager knows them, for APIConfig.
func (s *Server) Users() Users { return s.users }

// Browsers returns the listener of the web UI, for APIConfig.
func (s *Server) Browsers() skepapi.Browsers { return s.browsers }

// Check returns the host check that reports a port that users need and that cannot be bound.
func (s *Server) Check() checks.Check { return s.users.check() }

// FollowUsers serves the users in a manager's state, and the web UI at its name, until ctx ends. The hosts are those of
// the manager's swarm addresses.
func (s *Server) FollowUsers(ctx context.Context, state replica.State, advertiseHost, listenHost string) {
	var followers sync.WaitGroup
	followers.Go(func() { s.name.follow(ctx, state) })
	s.users.follow(ctx, state, advertiseHost, listenHost)
	followers.Wait()
}

// Reload reads certificate files again, for connections made from then on.
func (s *Server) Reload(files TLSFiles) error {
	return errors.Join(s.browsers.read(files), s.certs.reload(files))
}

// Start opens the listeners, and serves api on them in group until ctx ends. Browsers open their links through manager.
func (s *Server) Start(ctx context.Context, group *errgroup.Group, api *API, manager cluster.Manager) error {
	s.browsers.manager = manager
	s.api.Store(api)
	close(s.started)
	handler := s.users.watched(api)
	forClients := identifying(isAdmitted, handler)
	if err := s.serveHosts(ctx, group, forClients); err != nil {
		return err
	}
	group.Go(func() error { return s.users.run(ctx, group, forClients) })
	s.name.serve(ctx, group, s.browsers.public(handler))
	return s.browsers.serve(ctx, group, handler)
}

// StartPlain serves another handler, such as that of the metrics, over plain HTTP in group until ctx ends.
func (s *Server) StartPlain(ctx context.Context, group *errgroup.Group, addr string, handler http.Handler) error {
	return serveTCP(ctx, group, s.cfg, addr, limitAnonymous, limitingEachRequest(handler))
}

// serveHosts opens the configured listeners.
func (s *Server) serveHosts(ctx context.Context, group *errgroup.Group, handler http.Handler) error {
	cfg := s.cfg
	for _, listen := range cfg.Listeners {
		serveListener(ctx, group, listen, handler)
	}
	groups, err := socketGroups(cfg.Group)
	if err != nil {
		return err
	}
	made := func(socket string) { cfg.SocketCreated(ctx, socket) }
	if cfg.DockerSocket != nil {
		cfg.DockerSocket.serve(ctx, group, handler, made)
	}
	for _, host := range cfg.Hosts {
		network, addr, ok := strings.Cut(host, "://")
		if !ok {
			return model.Errorf(model.Invalid, "host %q must be unix://PATH or tcp://HOST:PORT", host)
		}
		var protect func(net.Listener) net.Listener
		switch network {
		case "unix":
			if err := removeSocket(addr); err != nil {
				return err
			}
			if err := serveSocket(ctx, group, cfg.Log, addr, groups, handler, made); err != nil {
				return err
			}
			continue
		case "tcp":
			if cfg.Clear || cfg.AnyClient {
				cfg.Log.Warn("anyone who can reach this address has root access to this machine", slog.String("host", host))
			}
			if cfg.Clear {
				break
			}
			if err := s.certs.read(cfg.TLSFiles()); err != nil {
				return err
			}
			protect = s.users.protect(s.certs.server, false)
		default:
			return model.Errorf(model.Invalid, "host %q must be unix://PATH or tcp://HOST:PORT", host)
		}
		if err := serveTCP(ctx, group, cfg, addr, protect, handler); err != nil {
			return err
		}
	}
	return nil
}
