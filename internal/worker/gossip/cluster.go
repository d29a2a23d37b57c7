package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/core/network/netdb"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// maxBroadcasts bounds the queue of node and network events to broadcast.
	maxBroadcasts = 4096
	// maxMembers limits the number of live members, and maxName the length of their names.
	maxMembers = 1 << 14
	maxName    = 256
	// maxAnswers limits concurrent responses to bulk syncs. Further requests are queued, one per node.
	maxAnswers = 8
	// maxEarly bounds two sets of bulk sync requests: those from nodes that are not yet known, which are all dropped
	// on overflow, and queued ones, where the excess is dropped. The former expire after earlyAge.
	maxEarly = 256
	earlyAge = 30 * time.Second
	// gossipNodes is the fan-out: how many members of a network receive its events per round.
	gossipNodes = 3
	// syncTries is how many members of a network are tried in turn for a periodic bulk sync.
	syncTries = 2
	syncWait  = 30 * time.Second
	// askTries is the number of attempts at a bulk sync with a member after joining a network, and askWait the
	// timeout of each.
	askTries = 3
	askWait  = 3 * time.Second
	// leaveWait is the time allowed for this node's departure to propagate.
	leaveWait = time.Second
)

// Intervals of the periodic tasks, as in Docker.
const (
	gossipEvery = 200 * time.Millisecond
	reapEvery   = 5 * time.Second
	syncEvery   = 30 * time.Second
	returnEvery = time.Second
	// Unreachable peers are retried with exponential backoff from rejoinFirst to rejoinLast.
	rejoinFirst, rejoinLast = time.Second, time.Minute
)

// cluster is this node's membership in the gossip cluster.
type cluster struct {
	log        *slog.Logger
	name       string
	list       *memberlist.Memberlist
	keyring    *memberlist.Keyring
	broadcasts *memberlist.TransmitLimitedQueue
	answers    chan struct{} // semaphore that limits bulk sync responses
	tasks      sync.WaitGroup
	end        context.CancelFunc // closes connections to other nodes
	size       atomic.Int64       // how many members there are

	mu     sync.Mutex
	db     *netdb.DB
	closed bool // no new tasks may start
	// members are the reachable nodes.
	members map[string]*memberlist.Node
	// waiting are this node's bulk syncs that await a response, by peer.
	waiting map[string][]*asked
	// early are bulk sync requests from nodes that are not yet known, by node. They are served when the node joins.
	early map[string]early
	// late are bulk sync requests queued because of maxAnswers, by node.
	late map[string]*netdb.Sync
	// fresh are newly joined networks that still need a bulk sync, each with this node's join event.
	fresh map[string]netdb.Broadcast
}

// asked is a bulk synchronization under way.
type asked struct {
	time uint64
	done chan struct{}
}

// open creates a single-member cluster that other nodes can join.
func (g *Gossip) open(ctx context.Context, w desiredState) (*cluster, error) {
	ring := w.session.ring()
	keyring, err := memberlist.NewKeyring(ring, ring[0])
	if err != nil {
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	ctx, end := context.WithCancel(ctx)
	c := &cluster{
		log: g.cfg.Log, name: w.session.name(), keyring: keyring, answers: make(chan struct{}, maxAnswers), end: end,
		db: netdb.New(w.session.name(), uint64(time.Now().Unix())), members: map[string]*memberlist.Node{}, waiting: map[string][]*asked{},
		early: map[string]early{}, late: map[string]*netdb.Sync{},
		fresh: map[string]netdb.Broadcast{},
	}
	c.broadcasts = &memberlist.TransmitLimitedQueue{RetransmitMult: retransmitMult, NumNodes: func() int { return int(c.size.Load()) + 1 }}
	cfg := memberlist.DefaultLANConfig() // with Docker's settings, but for what follows
	cfg.Name, cfg.Keyring, cfg.Delegate, cfg.Events, cfg.Alive = c.name, keyring, c, c, c
	cfg.AdvertiseAddr, cfg.AdvertisePort, cfg.BindPort = w.session.Advertise.String(), Port, Port
	cfg.Logger = slog.NewLogLogger(g.cfg.Log.Handler(), slog.LevelDebug)
	tr, err := g.transport(ctx, w.session, cfg.Logger)
	if err != nil {
		end()
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	cfg.Transport = tr
	c.list, err = memberlist.Create(cfg)
	if err != nil {
		end()
		return nil, errors.Join(fmt.Errorf("start gossip: %w", err), tr.Shutdown())
	}
	return c, nil
}

// retransmitMult is Docker's, for node and network events.
const retransmitMult = 4

// run performs a member's periodic tasks until ctx is done, or this node must leave or rejoin with another identity.
func (c *cluster) run(whole context.Context, first desiredState, wished func() desiredState) error {
	group, ctx := errgroup.WithContext(whole)
	defer context.AfterFunc(ctx, c.end)()
	moved := errors.New("another session")
	var left atomic.Bool
	freshen := make(chan struct{}, 1)
	peers := make(chan []netip.Addr, 1)
	group.Go(func() error {
		c.pass(c.announce())
		for {
			w := wished()
			if !w.on() || w.session.name() != c.name || w.session.Bind != first.session.Bind {
				left.Store(true)
				return moved
			}
			if err := c.setKeys(w.session.ring()); err != nil {
				return err
			}
			if c.setRows(w.rows) {
				poke(freshen)
			}
			replace(peers, c.peersOf(w))
			select {
			case <-ctx.Done():
				return nil
			case <-w.changed:
			}
		}
	})
	group.Go(func() error { return c.rejoin(ctx, peers) })
	group.Go(func() error { return c.syncFresh(ctx, freshen) })
	group.Go(func() error {
		return every(ctx, gossipEvery, func() {
			c.gossip()
			if c.isFresh() {
				poke(freshen)
			}
		})
	})
	group.Go(func() error { return every(ctx, reapEvery, c.reap) })
	group.Go(func() error { return every(ctx, syncEvery, func() { c.syncAll(ctx) }) })
	group.Go(func() error { return every(ctx, returnEvery, func() { c.callBack(ctx) }) })
	err := group.Wait()
	if left.Load() {
		err = nil
		if whole.Err() == nil { // otherwise the daemon is stopping, but its containers keep running
			c.leave()
		}
	}
	return errors.Join(err, c.close())
}

// close shuts down without announcing a departure, as for a restart; peers notice through failure detection.
func (c *cluster) close() error {
	c.end()
	err := c.list.Shutdown()
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.tasks.Wait()
	if err != nil {
		return fmt.Errorf("stop gossip: %w", err)
	}
	return nil
}

// leave announces that this node is leaving the cluster.
func (c *cluster) leave() {
	c.mu.Lock()
	b, members := c.db.Depart(), len(c.members)
	c.mu.Unlock()
	if members == 0 {
		return
	}
	c.pass(b)
	gone := time.NewTimer(leaveWait)
	defer gone.Stop()
	<-gone.C // several rounds of gossip
	if err := c.list.Leave(leaveWait); err != nil {
		c.log.Debug("leave gossip", slog.Any("error", err))
	}
}

func (c *cluster) announce() netdb.Broadcast {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.db.Announce()
}

// setKeys replaces the keyring's keys with ring. The first key is the primary, used for sending.
func (c *cluster) setKeys(ring [][]byte) error {
	for _, k := range ring {
		if err := c.keyring.AddKey(k); err != nil {
			return fmt.Errorf("add gossip key: %w", err)
		}
	}
	if err := c.keyring.UseKey(ring[0]); err != nil {
		return fmt.Errorf("use gossip key: %w", err)
	}
	for _, k := range slices.Clone(c.keyring.GetKeys()) {
		if slices.ContainsFunc(ring, func(o []byte) bool { return string(o) == string(k) }) {
			continue
		}
		if err := c.keyring.RemoveKey(k); err != nil {
			return fmt.Errorf("remove gossip key: %w", err)
		}
	}
	return nil
}

// setRows replaces this node's networks and rows, and reports whether any newly joined network needs a bulk sync.
func (c *cluster) setRows(r Rows) bool {
	now := time.Now()
	var events []netdb.Broadcast
	c.mu.Lock()
	was := c.db.Networks()
	for _, id := range was {
		if _, stays := r.Networks[id]; !stays {
			events = append(events, c.db.Leave(id, now))
			delete(c.fresh, id)
		}
	}
	for id, rows := range r.Networks {
		if !slices.Contains(was, id) {
			c.fresh[id] = c.db.Join(id)
			events = append(events, c.fresh[id])
		}
		c.db.Set(id, rows, now)
	}
	fresh := len(c.fresh) > 0
	c.mu.Unlock()
	c.pass(events...)
	return fresh
}

// peersOf returns the addresses of the nodes that this node should join.
func (c *cluster) peersOf(w desiredState) []netip.Addr {
	all := slices.DeleteFunc(slices.Concat(w.rows.Peers, w.session.Managers), func(a netip.Addr) bool {
		return !a.IsValid() || a == w.session.Advertise
	})
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// isFresh reports whether a newly joined network has members to bulk sync with.
func (c *cluster) isFresh() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.fresh {
		if len(c.db.Members(id)) > 0 {
			return true
		}
	}
	return false
}

// memberAt returns the name of the member at an address, and the networks that both are in.
func (c *cluster) memberAt(addr string) (name string, common map[string][]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	common = map[string][]byte{}
	for name, n := range c.members {
		if n.Address() != addr {
			continue
		}
		for _, id := range c.db.Common(name) {
			common[id] = nil
		}
		if len(common) > 0 {
			return name, common
		}
	}
	return "", nil
}

// rejoin keeps trying to join unreachable peers, and bulk syncs with each one that it reaches.
func (c *cluster) rejoin(ctx context.Context, peers <-chan []netip.Addr) error {
	var known []netip.Addr
	retry := backoff.New(backoff.Policy{First: rejoinFirst, Max: rejoinLast})
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case next := <-peers:
			if slices.Equal(next, known) {
				continue
			}
			known = next
			retry.Reset()
		case <-timer.C:
		}
		for _, a := range c.missing(known) {
			if ctx.Err() != nil {
				return nil
			}
			if _, err := c.list.Join([]string{net.JoinHostPort(a.String(), strconv.Itoa(Port))}); err != nil {
				c.log.Debug("gossip peer is unreachable", slog.Any("address", a), slog.Any("error", err))
				continue
			}
			c.pass(c.announce())
			if name, common := c.memberAt(netip.AddrPortFrom(a, Port).String()); len(common) > 0 {
				c.tasks.Go(func() { c.askAll(ctx, name, common) })
			}
		}
		timer.Reset(retry.Next())
	}
}

// missing returns the peers that are not the address of any reachable member.
func (c *cluster) missing(peers []netip.Addr) []netip.Addr {
	c.mu.Lock()
	defer c.mu.Unlock()
	here := map[netip.Addr]bool{}
	for _, n := range c.members {
		if a, ok := netip.AddrFromSlice(n.Addr); ok {
			here[a.Unmap()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(peers), func(a netip.Addr) bool { return here[a.Unmap()] })
}

// callBack tries to reconnect to one random failed node.
func (c *cluster) callBack(ctx context.Context) {
	c.mu.Lock()
	failed := c.db.Failed()
	c.mu.Unlock()
	if len(failed) == 0 {
		return
	}
	addr := failed[rand.IntN(len(failed))]
	if _, err := c.list.Join([]string{addr}); err != nil {
		return
	}
	c.pass(c.announce())
	if name, common := c.memberAt(addr); len(common) > 0 {
		c.askAll(ctx, name, common)
	}
}

// gossip sends each network's pending events to a few random members of it.
func (c *cluster) gossip() {
	c.mu.Lock()
	messages := c.db.Gossip()
	type packet struct {
		to  *memberlist.Node
		msg []byte
	}
	var packets []packet
	for _, m := range messages {
		rand.Shuffle(len(m.Members), func(i, j int) { m.Members[i], m.Members[j] = m.Members[j], m.Members[i] })
		for _, name := range m.Members[:min(len(m.Members), gossipNodes)] {
			if n := c.members[name]; n != nil {
				packets = append(packets, packet{n, m.Msg})
			}
		}
	}
	c.mu.Unlock()
	for _, p := range packets {
		if err := c.list.SendBestEffort(p.to, p.msg); err != nil {
			c.log.Debug("gossip not sent", slog.String("to", p.to.Name), slog.Any("error", err))
		}
	}
}

func (c *cluster) reap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	c.db.Reap(now)
	maps.DeleteFunc(c.early, func(_ string, e early) bool { return now.Sub(e.at) > earlyAge })
}

func (c *cluster) stats() netdb.Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.db.Stats()
}

// every calls f periodically until ctx is done, starting after a random fraction of the period.
func every(ctx context.Context, period time.Duration, f func()) error {
	timer := time.NewTimer(rand.N(period))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		f()
		timer.Reset(period)
	}
}

func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// replace replaces the value buffered in c with v. The caller must be the only sender.
func replace[T any](c chan T, v T) {
	select {
	case <-c:
	default:
	}
	c <- v
}
