package probe

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
)

const (
	// Interval is the time between rounds.
	Interval = 2 * time.Second
	// peersPerRound is how many peers of a path a round probes in rotation, and retriesPerRound how many that failed.
	peersPerRound, retriesPerRound = 4, 32
	// failedRounds is how many rounds in a row have to fail for a fault.
	failedRounds = 4
	// A check sends up to checkAttempts probes, checkPause apart, to at most checkPeers peers of each path.
	checkAttempts, checkPause, checkPeers = 6, 500 * time.Millisecond, 256
	smallSize                             = 128
)

// Conn carries probes over one path. Receive is called by one goroutine, and Send by one at a time.
type Conn interface {
	// Send sends a payload without blocking, padded to the size of an IP packet of that many bytes in a network.
	Send(to Peer, payload []byte, size int) error
	// Receive returns the start of the next payload, or an error once the Conn is closed.
	Receive() ([]byte, error)
	Close() error
}

// Peer is another node on a path.
type Peer struct {
	ID   string
	Addr netip.Addr
	// Networks are those in which it is known to be active. A peer without any is answered, but not probed.
	Networks []string
	// MTU is the largest of the shared networks.
	MTU int
}

// Path is one transport to other nodes.
type Path struct {
	// Device identifies the path by a comparable value. A path with another value is a new one.
	Device any
	Open   func() (Conn, error)
	// NodeID and Addr are this node's.
	NodeID     string
	Addr       netip.Addr
	Encryption string
	Port       int
	Peers      map[string]Peer // by id
}

// Prober probes the paths of a node and answers the probes of others. The zero value is ready, and may be used from
// any goroutine.
type Prober struct {
	mu    sync.Mutex
	links map[any]*link
}

// link is an open path.
type link struct {
	Path

	conn    Conn
	done    chan struct{} // closed when receive has returned
	nonce   uint64
	targets map[string]*target
}

// target is the state of the probes to one peer.
type target struct {
	Peer

	order   uint64    // random, so that nodes do not all probe the same peer
	probed  time.Time // when a round last probed it
	pending bool      // that round is not evaluated yet
	// lastReply is the time of the last reply, passed that of the last reply to a full-size request.
	lastReply, passed time.Time
	theirMTU          int
	// largest is the largest request that was answered lately, at largestAt.
	largest   int
	largestAt time.Time
	// silent counts the consecutive rounds without any reply, narrow those without one for the full size.
	silent, narrow int
	since          time.Time // the first of these rounds
}

// full returns the size that has to pass. TCP uses the smaller MTU of the two ends.
func (t *target) full() int { return min(t.MTU, cmp.Or(t.theirMTU, t.MTU)) }

func (t *target) failures() int { return max(t.silent, t.narrow) }

// Set replaces the paths. It returns the errors of those that could not be opened, which the next call tries again.
func (p *Prober) Set(paths []Path) error {
	p.mu.Lock()
	old := p.links
	p.links = map[any]*link{}
	var errs []error
	for _, path := range paths {
		l := old[path.Device]
		delete(old, path.Device)
		if l == nil {
			conn, err := path.Open()
			if err != nil {
				errs = append(errs, err)
				continue
			}
			l = &link{conn: conn, done: make(chan struct{}), nonce: rand.Uint64(), targets: map[string]*target{}}
			go p.receive(l)
		}
		l.set(path)
		p.links[path.Device] = l
	}
	p.mu.Unlock()
	for _, l := range old {
		errs = append(errs, l.conn.Close())
		<-l.done
	}
	return errors.Join(errs...)
}

// Retain closes the paths for whose devices keep returns false. Callers serialize it with Set.
func (p *Prober) Retain(keep func(device any) bool) error {
	var paths []Path
	p.mu.Lock()
	all := len(p.links)
	for device, l := range p.links {
		if keep(device) {
			paths = append(paths, l.Path)
		}
	}
	p.mu.Unlock()
	if len(paths) == all {
		return nil
	}
	return p.Set(paths)
}

// Close closes all paths.
func (p *Prober) Close() error { return p.Set(nil) }

func (l *link) set(path Path) {
	l.Path = path
	maps.DeleteFunc(l.targets, func(id string, t *target) bool {
		return len(path.Peers[id].Networks) == 0 || path.Peers[id].Addr != t.Addr
	})
	for id, peer := range path.Peers {
		if t := l.targets[id]; t != nil {
			t.Peer = peer
		} else if len(peer.Networks) > 0 {
			l.targets[id] = &target{Peer: peer, order: rand.Uint64()}
		}
	}
}

// receive answers requests and records replies until the link is closed.
func (p *Prober) receive(l *link) {
	defer close(l.done)
	for {
		data, err := l.conn.Receive()
		if err != nil {
			return
		}
		if in, ok := parse(data); ok {
			p.mu.Lock()
			if p.links[l.Device] == l { // else it is being closed
				l.handle(in, time.Now())
			}
			p.mu.Unlock()
		}
	}
}

func (l *link) handle(in packet, now time.Time) {
	if !in.reply {
		if peer, known := l.Peers[in.sender]; known {
			l.send(peer, packet{reply: true, nonce: in.nonce, size: in.size}, smallSize)
		}
		return
	}
	t := l.targets[in.sender]
	if t == nil || in.nonce != l.nonce {
		return
	}
	t.lastReply, t.theirMTU, t.silent = now, int(in.mtu), 0
	if int(in.size) >= t.largest || now.Sub(t.largestAt) > 2*Interval {
		t.largest, t.largestAt = int(in.size), now
	}
	if int(in.size) >= t.full() {
		t.passed, t.narrow, t.largest = now, 0, 0
	}
}

func (l *link) send(to Peer, out packet, size int) {
	out.sender, out.mtu = l.NodeID, uint16(to.MTU)
	_ = l.conn.Send(to, out.marshal(), size) // a packet that cannot be sent is lost, as a container's would be
}

// probe sends the requests of one attempt. With search it adds sizes below the full one, to find the path's MTU.
func (l *link) probe(t *target, search bool) {
	full := t.full()
	sizes := []int{smallSize, full}
	if search {
		// Common MTUs of a path are that much below 1500, and jumbo frames often meet 1500 or less.
		for _, less := range []int{8, 20, 40, 50, 80, 100, 140, 220, 300, 500} {
			sizes = append(sizes, full-less)
		}
		sizes = append(sizes, 1450, 1400, 1350, 1200, 576)
	}
	slices.Sort(sizes)
	for _, size := range slices.Backward(slices.Compact(sizes)) {
		if size >= smallSize && size <= max(full, smallSize) {
			l.send(t.Peer, packet{nonce: l.nonce, size: uint16(size)}, size)
		}
	}
}

// inTurn returns the targets that a round has not probed for the longest time first.
func (l *link) inTurn() []*target {
	return slices.SortedFunc(maps.Values(l.targets), func(a, b *target) int {
		return cmp.Or(a.probed.Compare(b.probed), cmp.Compare(a.order, b.order))
	})
}

// Round evaluates the previous round and starts the next. Callers wait for Interval between calls.
func (p *Prober) Round() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, l := range p.links {
		var fresh, suspect, confirmed []*target
		for _, t := range l.inTurn() {
			switch t.evaluate(); {
			case t.failures() == 0:
				fresh = append(fresh, t)
			case t.failures() < failedRounds:
				suspect = append(suspect, t)
			default:
				confirmed = append(confirmed, t)
			}
		}
		for _, t := range slices.Concat(first(fresh, peersPerRound), first(append(suspect, confirmed...), retriesPerRound)) {
			t.probed, t.pending = now, true
			l.probe(t, t.narrow > 0 && t.silent == 0)
		}
	}
}

func first[T any](list []T, n int) []T { return list[:min(len(list), n)] }

// evaluate counts the outcome of the round that last probed a target.
func (t *target) evaluate() {
	if !t.pending {
		return
	}
	t.pending = false
	if t.failures() == 0 {
		t.since = t.probed
	}
	switch {
	case t.lastReply.Before(t.probed):
		t.silent++
	case t.passed.Before(t.probed):
		t.narrow++
	}
}

func (l *link) fault(t *target, silent bool, since time.Time) *skepv1.PathFault {
	f := &skepv1.PathFault{
		PeerId: t.ID, Addr: l.Addr.String(), PeerAddr: t.Addr.String(), Encryption: l.Encryption, Port: uint32(l.Port),
		NetworkIds: t.Networks, Mtu: uint32(t.full()), Since: timestamppb.New(since),
	}
	if !silent {
		f.Largest = uint32(max(t.largest, smallSize))
	}
	return f
}

// sorted orders faults, the newest first: peers that never answer, such as Docker Engines, must not crowd them out.
func sorted(faults []*skepv1.PathFault) []*skepv1.PathFault {
	slices.SortFunc(faults, func(a, b *skepv1.PathFault) int {
		return cmp.Or(b.GetSince().AsTime().Compare(a.GetSince().AsTime()), cmp.Compare(a.GetPeerId(), b.GetPeerId()),
			cmp.Compare(a.GetPort(), b.GetPort()))
	})
	return faults
}

// Faults returns the peers that failed the last rounds.
func (p *Prober) Faults() []*skepv1.PathFault {
	p.mu.Lock()
	defer p.mu.Unlock()
	var faults []*skepv1.PathFault
	for _, l := range p.links {
		for _, t := range l.targets {
			if t.failures() >= failedRounds {
				faults = append(faults, l.fault(t, t.silent >= failedRounds, t.since))
			}
		}
	}
	return first(sorted(faults), health.MaxFaults)
}

// Check probes the peers now and returns those that fail. It returns as soon as all have answered.
func (p *Prober) Check(ctx context.Context) ([]*skepv1.PathFault, error) {
	began := time.Now()
	open := map[*target]*link{}
	p.mu.Lock()
	for _, l := range p.links {
		targets := l.inTurn()
		slices.SortStableFunc(targets, func(a, b *target) int { return cmp.Compare(min(b.failures(), 1), min(a.failures(), 1)) })
		for _, t := range first(targets, checkPeers) {
			open[t] = l
		}
	}
	p.mu.Unlock()
	const polls = 20 // for each attempt
	for i := 0; ; i++ {
		p.mu.Lock()
		maps.DeleteFunc(open, func(t *target, l *link) bool {
			return !t.passed.Before(began) || l.targets[t.ID] != t || p.links[l.Device] != l
		})
		if len(open) == 0 || i == checkAttempts*polls {
			var faults []*skepv1.PathFault
			for t, l := range open {
				faults = append(faults, l.fault(t, t.lastReply.Before(began), began))
			}
			p.mu.Unlock()
			return sorted(faults), nil
		}
		if i%polls == 0 {
			for t, l := range open {
				l.probe(t, !t.lastReply.Before(began))
			}
		}
		p.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(checkPause / polls):
		}
	}
}
