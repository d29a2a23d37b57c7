package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// managedFile exists once a node has been a manager: other nodes may still list it as one.
	managedFile = "was-manager"
	// listenAgainAfter is the retry delay of a demoted node whose swarm port is in use.
	listenAgainAfter = 10 * time.Second

	// lostAfter is the number of consecutive session attempts after which a node starts to look for
	// managers that it does not know.
	lostAfter = 3
	// A lost node queries after a random delay, whose upper bound doubles each time: when the managers lose their
	// quorum, all nodes become lost at once.
	firstFindPause = 5 * time.Second
	maxFindPause   = time.Minute
)

// noteManaged records on disk that this node has been a manager.
func (m *member) noteManaged() {
	if err := atomicfile.Write(filepath.Join(m.dir, managedFile), nil, 0o600); err != nil {
		m.cfg.Log.Warn("cannot record that this node was a manager", slog.Any("error", err))
	}
}

// beWorker returns when the role may have changed. On a former manager, it serves the current
// managers' addresses to nodes that still list it as a manager: they may know no other.
func (m *member) beWorker(ctx context.Context) {
	if _, err := os.Stat(filepath.Join(m.dir, managedFile)); errors.Is(err, fs.ErrNotExist) {
		defer m.peers.listenOnDemand(m.newWorkerServer())()
		m.waitRole(ctx, nil)
		return
	}
	for warned := false; ; {
		err := m.serveDirectory(ctx)
		if err == nil {
			return
		}
		if !warned {
			m.cfg.Log.Warn("cannot listen on the swarm port; returning nodes will not find the managers through this node",
				slog.String("addr", m.saved.ListenAddr), slog.Any("error", err))
			warned = true
		}
		select {
		case <-ctx.Done():
			return
		case <-m.role:
			return
		case <-time.After(listenAgainAfter):
		}
	}
}

// serveDirectory serves the managers' addresses on the swarm port until the role may have changed or ctx ends. It
// returns an error if it cannot serve. The port is free again when it returns.
func (m *member) serveDirectory(ctx context.Context) error {
	listen, err := m.cfg.listen(ctx, m.cfg.Network, m.saved.ListenAddr)
	if err != nil {
		return err
	}
	server := m.newWorkerServer()
	discovery.RegisterDirectory(server, m.remotes, m.creds)
	served := make(chan error, 1)
	go func() { served <- server.Serve(listen) }()
	select {
	case err := <-served:
		server.Stop()
		return err
	case <-m.role:
	case <-ctx.Done():
	}
	server.Stop()
	if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		m.cfg.Log.Warn("stopped serving the manager addresses to other nodes", slog.Any("error", err))
	}
	return nil
}

// newWorkerServer returns a server for a worker's swarm port.
func (m *member) newWorkerServer() *grpc.Server {
	// A worker does not know which nodes were removed, and forwards nothing to the leader.
	server := wire.NewServer(&wire.Guard{
		Credentials: m.creds, Removed: func(string) bool { return false }, Leading: func() bool { return true }, Refused: m.recordRefusal,
	})
	m.peers.register(server)
	return server
}

// attempt counts an attempt to reach a manager, and signals m.lost after lostAfter attempts.
func (m *member) attempt() {
	if m.attempts.Add(1) < lostAfter {
		return
	}
	select {
	case m.lost <- struct{}{}:
	default:
	}
}

// isLost reports whether this node has repeatedly failed to open a session.
func (m *member) isLost() bool { return m.attempts.Load() >= lostAfter }

// findManagers asks the nodes listed as managers for the current managers' addresses while this
// node cannot reach any.
func (m *member) findManagers(ctx context.Context) {
	tries := backoff.New(backoff.Policy{First: firstFindPause, Max: maxFindPause, Jitter: 1})
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.lost:
		}
		if tries.Wait(ctx) != nil {
			return
		}
		if !m.isLost() {
			tries.Reset()
			continue
		}
		m.askManagers(ctx)
		if m.isLost() {
			m.checkClock(ctx)
		}
	}
}

// askManagers concurrently queries all managers that the last session listed. That includes any that was
// still a manager at the last query, as it may have been demoted since.
func (m *member) askManagers(ctx context.Context) {
	var group sync.WaitGroup
	for _, k := range m.remotes.Others(m.saved.AdvertiseAddr) {
		group.Go(func() {
			addrs, err := discovery.AskDirectory(ctx, m.creds, k.Addr)
			switch {
			case err != nil:
				m.cfg.Log.Debug("cannot get the manager addresses from a node", slog.String("addr", k.Addr), slog.Any("error", err))
			case m.remotes.AddHints(k.Addr, addrs, m.saved.AdvertiseAddr):
				m.cfg.Log.Info("received the manager addresses from a former manager", slog.String("addr", k.Addr), slog.Int("managers", len(addrs)))
			}
		})
	}
	group.Wait()
}
