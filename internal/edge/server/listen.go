package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// socketCheckInterval is how often the daemon checks that a socket file still exists.
const socketCheckInterval = 2 * time.Second

// serveTCP serves HTTP on one address until ctx ends. If the address is not assigned yet or is in
// use, it retries in the background: the node's containers need the daemon meanwhile, and its
// other addresses still work.
func serveTCP(
	ctx context.Context, group *errgroup.Group, cfg *Config, addr string, protect func(net.Listener) net.Listener, handler http.Handler,
) error {
	listen, err := listenTCP(ctx, cfg, addr, protect)
	if err == nil {
		serveListener(ctx, group, listen, handler)
		return nil
	}
	if !errors.Is(err, unix.EADDRNOTAVAIL) && !errors.Is(err, unix.EADDRINUSE) {
		return err
	}
	group.Go(func() error {
		t := backoff.NewRetries(cfg.Log, addr)
		for err != nil {
			if backoff.Sleep(ctx, t.Failed(err)) != nil {
				return nil //nolint:nilerr // asked to stop
			}
			listen, err = listenTCP(ctx, cfg, addr, protect)
		}
		t.Recovered()
		serveListener(ctx, group, listen, handler)
		return nil
	})
	return nil
}

// listenTCP listens on an address. protect adds TLS and limits to the listener; nil leaves it as it is.
func listenTCP(ctx context.Context, cfg *Config, addr string, protect func(net.Listener) net.Listener) (net.Listener, error) {
	listen, err := cfg.Listen(ctx, addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", addr, err)
	}
	if protect != nil {
		listen = protect(listen)
	}
	return listen, nil
}

// serveSocket serves HTTP on a Unix socket until ctx ends, and recreates the socket if its file is
// removed. It calls made for each socket that it creates.
func serveSocket(
	ctx context.Context, group *errgroup.Group, log *slog.Logger, path string, groups []int, handler http.Handler, made func(socket string),
) error {
	listen, err := listenUnix(ctx, path, groups)
	if err != nil {
		return err
	}
	serveListener(ctx, group, listen, handler)
	group.Go(func() error {
		made(path)
		for backoff.Sleep(ctx, socketCheckInterval) == nil {
			if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
				continue
			}
			next, err := listenUnix(ctx, path, groups)
			if err != nil {
				log.Warn("the API socket was removed and cannot be recreated yet", slog.String("socket", path), slog.Any("error", err))
				continue
			}
			log.Warn("the API socket was removed and has been recreated", slog.String("socket", path))
			listen.SetUnlinkOnClose(false) // the file now belongs to the new listener
			listen = next
			serveListener(ctx, group, next, handler)
			made(path)
		}
		return nil
	})
	return nil
}

// listenUnix makes a socket that root and groups may use.
func listenUnix(ctx context.Context, path string, groups []int) (*net.UnixListener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o711); err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	lc := net.ListenConfig{Control: rootOnlySocket}
	l, err := lc.Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", path, err)
	}
	listen, ok := l.(*net.UnixListener)
	if !ok {
		return nil, errors.Join(fmt.Errorf("listen on %s: it is a %T", path, l), l.Close())
	}
	if err := grantGroups(path, groups); err != nil {
		return nil, errors.Join(fmt.Errorf("listen on %s: %w", path, err), listen.Close())
	}
	return listen, nil
}

// removeSocket deletes a stale socket left by a killed daemon. It fails if the socket is in use.
func removeSocket(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return model.Errorf(model.Invalid, "%s exists and is not a socket", path)
	}
	if c, err := net.DialTimeout("unix", path, time.Second); err == nil { //nolint:noctx // local and bounded
		_ = c.Close()
		return model.Errorf(model.Conflict, "another daemon listens on %s", path)
	}
	return os.Remove(path)
}

// serveListener serves HTTP on a listener until ctx ends, and closes it.
func serveListener(ctx context.Context, group *errgroup.Group, listen net.Listener, handler http.Handler) {
	// Streaming requests are canceled at shutdown, instead of running until their clients disconnect.
	base, cancel := context.WithCancel(context.WithoutCancel(ctx))
	server := &http.Server{
		Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: idleTimeout,
		BaseContext: func(net.Listener) context.Context { return base },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if who := localPeer(c); who != "" {
				return authz.WithPeer(ctx, who)
			}
			return withConn(ctx, c)
		},
	}
	if limited, ok := handler.(withLimits); ok {
		server.MaxHeaderBytes, server.HTTP2 = limited.bytes, &http.HTTP2Config{MaxReadFrameSize: limited.bytes}
		server.IdleTimeout = limited.idle
		server.ErrorLog = log.New(panicsOnly{log.Writer()}, "", log.LstdFlags)
	}
	acceptSessions(ctx, server)
	group.Go(func() error {
		defer cancel()
		if err := server.Serve(listen); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("serve %s: %w", listen.Addr(), err)
		}
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		cancel()
		stop, done := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer done()
		if err := server.Shutdown(stop); err != nil {
			return server.Close()
		}
		return nil
	})
}

// withLimits is a handler whose server has its own limits.
type withLimits struct {
	http.Handler

	// bytes replaces the default of 1 MiB for headers and HTTP/2 frames.
	bytes int
	idle  time.Duration
}

// panicsOnly drops the messages of net/http about failed handshakes and protocol errors, with which any client of the
// web UI could fill the disk.
type panicsOnly struct{ io.Writer }

func (w panicsOnly) Write(message []byte) (int, error) {
	if !bytes.Contains(message, []byte("panic serving")) {
		return len(message), nil
	}
	return w.Writer.Write(message)
}

// withConn stores the layers of a TCP connection in the context of its requests.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return withAnonymousConn(withUserConn(ctx, c), c)
}

// idleTimeout closes a connection without a request.
const idleTimeout = 10 * time.Minute

// shutdownTimeout limits how long requests may take to finish when the daemon stops.
const shutdownTimeout = 3 * time.Second
