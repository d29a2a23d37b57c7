package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/defaults"
	moby_buildkit_v1 "github.com/moby/buildkit/api/services/control"
	"github.com/moby/buildkit/cache/remotecache"
	"github.com/moby/buildkit/cache/remotecache/gha"
	"github.com/moby/buildkit/cache/remotecache/inline"
	"github.com/moby/buildkit/cache/remotecache/local"
	"github.com/moby/buildkit/cache/remotecache/registry"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/control"
	"github.com/moby/buildkit/frontend"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	"github.com/moby/buildkit/frontend/gateway"
	"github.com/moby/buildkit/frontend/gateway/forwarder"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/bboltcachestorage"
	"github.com/moby/buildkit/util/db/boltutil"
	"github.com/moby/buildkit/util/entitlements"
	"github.com/moby/buildkit/util/grpcerrors"
	buildkitworker "github.com/moby/buildkit/worker"
	"google.golang.org/grpc"
)

// server answers the builder's part of the Docker API.
type server struct {
	cfg      *config
	sessions *session.Manager
	control  *control.Controller
	grpc     *grpc.Server
	conns    *conns
	client   *client.Client // of our own grpc
	uploads  *uploads
	flushes  *flushes
	builds   builds
}

func newServer(ctx context.Context, cfg *config) (*server, error) {
	s := &server{cfg: cfg, conns: newConns(), uploads: newUploads()}
	var err error
	s.sessions, err = session.NewManager()
	if err != nil {
		return nil, err
	}
	d := newDaemon(cfg.Daemon)
	w, err := newWorker(ctx, cfg, d, s.uploads)
	if err != nil {
		return nil, err
	}
	s.flushes = w.flushes
	workers := &buildkitworker.Controller{}
	if err := workers.Add(w); err != nil {
		return nil, err
	}
	images, err := gateway.NewGatewayFrontend(workers.Infos(), nil)
	if err != nil {
		return nil, err
	}
	keys, err := bboltcachestorage.NewStore(filepath.Join(cfg.Root, keysFile))
	if err != nil {
		return nil, fmt.Errorf("open the cache's keys: %w", err)
	}
	history, err := boltutil.SafeOpen(filepath.Join(cfg.Root, "history.db"), 0o600, nil)
	if err != nil {
		return nil, fmt.Errorf("open the history of builds: %w", err)
	}
	s.control, err = control.NewController(control.Opt{
		SessionManager: s.sessions, WorkerController: workers,
		Frontends: map[string]frontend.Frontend{
			"dockerfile.v0": forwarder.NewGatewayForwarder(workers.Infos(), dockerfile.Build), "gateway.v0": externalFrontend{images},
		},
		ResolveCacheExporterFuncs: map[string]remotecache.ResolveCacheExporterFunc{
			"registry": registry.ResolveCacheExporterFunc(s.sessions, d.registry), "local": local.ResolveCacheExporterFunc(s.sessions),
			"inline": inline.ResolveCacheExporterFunc(), "gha": gha.ResolveCacheExporterFunc(nil, nil),
		},
		ResolveCacheImporterFuncs: map[string]remotecache.ResolveCacheImporterFunc{
			"registry": registry.ResolveCacheImporterFunc(s.sessions, w.ContentStore(), d.registry),
			"local":    local.ResolveCacheImporterFunc(s.sessions),
			"gha":      gha.ResolveCacheImporterFunc(nil, nil),
		},
		CacheManager: solver.NewCacheManager(context.WithoutCancel(ctx), "local", keys, buildkitworker.NewCacheResultStorage(workers)),
		CacheStore:   keys,
		// A user who may build has root access to the host, and may use its network, as in `docker run`.
		Entitlements: []string{string(entitlements.EntitlementNetworkHost)},
		HistoryDB:    history, LeaseManager: w.LeaseManager(), ContentStore: w.ContentStore(),
		GarbageCollect: w.GarbageCollect, GracefulStop: ctx.Done(),
	})
	if err != nil {
		return nil, fmt.Errorf("start BuildKit: %w", err)
	}
	s.grpc = grpc.NewServer(
		grpc.ChainUnaryInterceptor(grpcerrors.UnaryServerInterceptor, s.interceptBuild),
		grpc.StreamInterceptor(grpcerrors.StreamServerInterceptor),
		grpc.MaxRecvMsgSize(defaults.DefaultMaxRecvMsgSize), grpc.MaxSendMsgSize(defaults.DefaultMaxSendMsgSize),
	)
	s.control.Register(s.grpc)
	go func() { _ = s.grpc.Serve(s.conns) }() // it ends with conns
	s.client, err = client.New(context.WithoutCancel(ctx), "",
		client.WithContextDialer(func(context.Context, string) (net.Conn, error) { return s.conns.dial() }))
	if err != nil {
		return nil, fmt.Errorf("connect to BuildKit: %w", err)
	}
	return s, nil
}

// interceptBuild runs builds without flushes of the cache's records.
func (s *server) interceptBuild(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (resp any, err error) {
	if info.FullMethod != moby_buildkit_v1.Control_Solve_FullMethodName {
		return handle(ctx, req)
	}
	s.flushes.during(func() { resp, err = handle(ctx, req) })
	return resp, err
}

// stop ends all builds.
func (s *server) stop(ctx context.Context) {
	s.builds.cancelAll()
	stopped := context.AfterFunc(ctx, s.grpc.Stop)
	defer stopped()
	s.grpc.GracefulStop()
}

func (s *server) close() error {
	return errors.Join(s.flushes.flush(), s.client.Close(), s.control.Close())
}

func (s *server) routes() http.Handler {
	mux := http.NewServeMux()
	for pattern, h := range map[string]func(http.ResponseWriter, *http.Request) error{
		"POST /grpc": s.serveGRPC,
		"POST /session": func(w http.ResponseWriter, r *http.Request) error {
			return s.sessions.HandleHTTPRequest(r.Context(), w, r)
		},
		"POST /build":        s.build,
		"POST /build/cancel": s.cancelBuild,
		"POST /build/prune":  s.prune,
		"GET /build/cache":   s.usage,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := h(w, r); err != nil {
				answerError(w, err)
			}
		})
	}
	return mux
}

// serveGRPC gives a connection that a client has upgraded to BuildKit.
func (s *server) serveGRPC(w http.ResponseWriter, r *http.Request) error {
	if r.Header.Get("Upgrade") != "h2c" {
		return badRequest("/grpc needs the header Upgrade: h2c")
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return fmt.Errorf("hijack connection: %w", err)
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return errors.Join(err, conn.Close())
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"); err != nil {
		return nil //nolint:nilerr // the client has disconnected
	}
	s.conns.give(&upgraded{Conn: conn, rest: buffered.Reader})
	return nil
}

// upgraded is a connection of which some bytes have been read already.
type upgraded struct {
	net.Conn

	rest io.Reader
}

func (u *upgraded) Read(p []byte) (int, error) { return u.rest.Read(p) }

// conns is a listener for connections that are already established.
type conns struct {
	waiting chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func newConns() *conns { return &conns{waiting: make(chan net.Conn), closed: make(chan struct{})} }

func (c *conns) give(conn net.Conn) {
	select {
	case c.waiting <- conn:
	case <-c.closed:
		_ = conn.Close()
	}
}

// dial connects this process with itself.
func (c *conns) dial() (net.Conn, error) {
	ours, theirs := net.Pipe()
	go c.give(theirs)
	return ours, nil
}

// Accept implements [net.Listener].
func (c *conns) Accept() (net.Conn, error) {
	select {
	case conn := <-c.waiting:
		return conn, nil
	case <-c.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (c *conns) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

// Addr implements [net.Listener].
func (*conns) Addr() net.Addr { return &net.UnixAddr{Net: "unix"} }
