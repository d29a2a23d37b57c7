// Package apisocket serves the API socket of a task on its node, by passing each request to the swarm's leader.
//
// The node decides nothing: the socket identifies the task, and the leader authorizes its requests. Without a leader the
// socket responds with 503. A Socket runs one HTTP server, from Listen until Close.
package apisocket

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/net/netutil"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// maxConnections bounds the connections of one task, and so its load on the leader. Further ones wait.
	maxConnections = 64
	// idleTimeout closes connections without a request, so that they do not use up maxConnections.
	idleTimeout = time.Minute
)

// Dial opens a connection to the leader's API for one request of a task. The connection ends with ctx.
type Dial func(ctx context.Context) (net.Conn, error)

// Socket is the listening socket of one task.
type Socket struct {
	server *http.Server
	done   chan struct{} // closed when the server has stopped
}

// Listen creates a socket at path, in place of any that an earlier process left. Every user in the container may connect;
// on the host, the socket's directory admits only root.
func Listen(ctx context.Context, path string, dial Dial, log *slog.Logger) (*Socket, error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), Remove(path)); err != nil {
		return nil, fmt.Errorf("create API socket: %w", err)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("create API socket: %w", err)
	}
	if err := os.Chmod(path, 0o666); err != nil { // the directory protects it
		return nil, errors.Join(fmt.Errorf("create API socket: %w", err), listener.Close())
	}
	errorLog := slog.NewLogLogger(log.Handler(), slog.LevelDebug)
	proxy := &httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "leader" },
		Transport: dial, FlushInterval: -1, ErrorHandler: writeError, ErrorLog: errorLog,
	}
	s := &Socket{
		server: &http.Server{Handler: proxy, ReadHeaderTimeout: idleTimeout, IdleTimeout: idleTimeout, ErrorLog: errorLog},
		done:   make(chan struct{}),
	}
	go func() {
		defer close(s.done)
		if err := s.server.Serve(netutil.LimitListener(listener, maxConnections)); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the task's API socket has stopped", slog.Any("error", err))
		}
	}()
	return s, nil
}

// RoundTrip sends a request over a connection of its own, so that each one reaches the current leader.
func (d Dial) RoundTrip(r *http.Request) (*http.Response, error) {
	conn, err := d(r.Context())
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) { return answeredConn{conn}, nil },
	}
	return transport.RoundTrip(r)
}

// answeredConn is a connection whose writes do not fail. The leader may refuse a request and close the connection before
// it has read the body; reading then gives its response, or else the reason for the end of the connection.
type answeredConn struct{ net.Conn }

// Write implements [io.Writer].
func (c answeredConn) Write(p []byte) (int, error) {
	_, _ = c.Conn.Write(p)
	return len(p), nil
}

// writeError responds in the form of Docker's errors.
func writeError(w http.ResponseWriter, _ *http.Request, err error) {
	status, text := http.StatusServiceUnavailable, "the swarm's managers are unreachable from this node: "+err.Error()
	if model.KindOf(err) == model.Denied {
		status, text = http.StatusForbidden, err.Error()
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]string{"message": text}) // the client may have gone
}

// Close removes the socket and ends its requests.
func (s *Socket) Close() {
	_ = s.server.Close() // it fails only if the listener is already closed
	<-s.done
}

// Remove deletes a socket that a killed process left behind, if there is one.
func Remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
