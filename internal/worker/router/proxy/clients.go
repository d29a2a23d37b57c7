package proxy

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
)

// clients tracks open connections and enforces the limits on them.
type clients struct {
	limits Limits

	mu      sync.Mutex
	conns   map[*conn]struct{}
	byRange map[netip.Prefix]*client
	refused uint64
	empty   chan struct{} // if not nil, closed with the last connection
}

// client is the state of one IPv4 address or IPv6 /64.
type client struct {
	addresses netip.Prefix
	conns     int // guarded by the mutex of clients
	requests  atomic.Int64
	encoders  atomic.Int64
	checking  chan struct{} // holds a value while one of its passwords is checked
}

// clientRange returns the addresses that count as one client with addr.
func clientRange(addr netip.Addr) netip.Prefix {
	return netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked()
}

func newClients(limits Limits) *clients {
	return &clients{limits: limits, conns: map[*conn]struct{}{}, byRange: map[netip.Prefix]*client{}}
}

// add registers a connection, unless there are too many.
func (s *clients) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conns) >= s.limits.Connections {
		s.refused++
		return false
	}
	s.conns[c] = struct{}{}
	return true
}

// identify assigns a registered connection to the client at its peer address, unless that client has too many.
func (s *clients) identify(c *conn, unlimited bool) bool {
	addresses := clientRange(c.peer)
	s.mu.Lock()
	defer s.mu.Unlock()
	owner := s.byRange[addresses]
	if owner == nil {
		owner = &client{addresses: addresses, checking: make(chan struct{}, 1)}
		s.byRange[addresses] = owner
	} else if !unlimited && owner.conns >= s.limits.ClientConnections {
		s.refused++
		return false
	}
	owner.conns++
	c.client = owner
	return true
}

// remove unregisters a connection. It may be repeated.
func (s *clients) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, open := s.conns[c]; !open {
		return
	}
	delete(s.conns, c)
	if c.client != nil {
		c.client.conns--
		if c.client.conns == 0 {
			delete(s.byRange, c.client.addresses)
		}
	}
	s.signalEmpty()
}

// drained returns a channel that is closed once there is no connection.
func (s *clients) drained() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	empty := make(chan struct{})
	s.empty = empty
	s.signalEmpty()
	return empty
}

// signalEmpty closes the channel of drained if no connection is left. Callers hold mu.
func (s *clients) signalEmpty() {
	if s.empty != nil && len(s.conns) == 0 {
		close(s.empty)
		s.empty = nil
	}
}

// closeAll closes all connections, including the upgraded ones that the HTTP server no longer tracks.
func (s *clients) closeAll() {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range all {
		_ = c.Close()
	}
}

// report returns the number of open connections, and of those refused since the last call.
func (s *clients) report() (open int, refused uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	refused, s.refused = s.refused, 0
	return len(s.conns), refused
}
