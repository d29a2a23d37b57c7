package keeper

import (
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/core/network/dnsnames"
	"github.com/skep-dev/skep/internal/platform/detached"
)

// counts holds the number of DNS queries by outcome.
type counts struct{ skep, host, unknown, failed atomic.Uint64 }

func (c *counts) all() map[string]uint64 {
	return map[string]uint64{"skep": c.skep.Load(), "host": c.host.Load(), "nobody": c.unknown.Load(), "failed": c.failed.Load()}
}

// server implements the keeper: DNS resolvers and leases.
type server struct {
	log     *slog.Logger
	outside *outside
	leases  *leases
	counts  counts

	mu        sync.RWMutex
	names     dnsnames.Table
	sandboxes map[string]*resolver
}

// newServer returns a server. hostNetNS is a descriptor of the host's network namespace.
func newServer(hostNetNS int, log *slog.Logger) (*server, error) {
	l, err := newLeases(log)
	if err != nil {
		return nil, err
	}
	return &server{log: log, outside: newOutside(hostNetNS), leases: l, sandboxes: map[string]*resolver{}}, nil
}

func (s *server) lookup(f func(t *dnsnames.Table)) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	f(&s.names)
}

// handle applies a request, except for Tell and End. It takes ownership of files.
func (s *server) handle(r *request, files []int) error {
	if r.Names != nil {
		s.mu.Lock()
		s.names.Merge(*r.Names)
		s.mu.Unlock()
	}
	var err error
	if r.Sandbox != nil && len(files) == 2 {
		err = s.serve(*r.Sandbox, sockets{files[0], files[1]})
	} else {
		err = detached.CloseAll(files)
	}
	s.drop(r.Drop)
	if r.Only != nil {
		s.dropOthers(*r.Only)
	}
	if len(r.Leases) > 0 {
		s.leases.renew(r.Leases)
	}
	if len(r.Release) > 0 {
		s.leases.release(r.Release)
	}
	return err
}

// serve starts a resolver for a sandbox, unless one with the same sockets and configuration is already running.
func (s *server) serve(b Sandbox, at sockets) error {
	s.mu.RLock()
	had := s.sandboxes[b.ID]
	s.mu.RUnlock()
	if had != nil && had.equal(b) && same(had.sockets.udp, at.udp) {
		return at.close()
	}
	r := &resolver{Sandbox: b, sockets: at, lookup: s.lookup, outside: s.outside, counts: &s.counts}
	if err := r.start(); err != nil {
		return err
	}
	s.mu.Lock()
	s.sandboxes[b.ID] = r
	s.mu.Unlock()
	if had != nil {
		go had.finish()
	}
	return nil
}

func (s *server) drop(ids []string) {
	s.mu.Lock()
	var gone []*resolver
	for _, id := range ids {
		if r := s.sandboxes[id]; r != nil {
			gone = append(gone, r)
			delete(s.sandboxes, id)
		}
	}
	s.mu.Unlock()
	for _, r := range gone {
		go r.close() // it may wait for upstream responses
	}
}

func (s *server) dropOthers(ids []string) {
	keep := map[string]bool{}
	for _, id := range ids {
		keep[id] = true
	}
	var others []string
	for _, r := range s.all() {
		if !keep[r.ID] {
			others = append(others, r.ID)
		}
	}
	s.drop(others)
}

func (s *server) all() []*resolver {
	s.mu.RLock()
	defer s.mu.RUnlock()
	out := make([]*resolver, 0, len(s.sandboxes))
	for _, r := range s.sandboxes {
		out = append(out, r)
	}
	return out
}

// idle reports whether the server has no sandboxes and no leases.
func (s *server) idle() bool { return len(s.all()) == 0 && len(s.leases.all()) == 0 }

// finish stops enforcing leases and drains the queries in flight, leaving new ones to the next keeper.
func (s *server) finish() {
	_ = s.leases.timer.Close()
	var all sync.WaitGroup
	for _, r := range s.all() {
		all.Go(r.finish)
	}
	all.Wait()
}
