package gossip

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"log"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/core/network/netdb"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// Port is the TCP and UDP port on which Docker nodes gossip. It is not configurable in Docker.
const Port = 7946

// Config configures a Gossip. Log is required.
type Config struct {
	Log *slog.Logger
	// Registerer registers the metrics; it may be nil.
	Registerer prometheus.Registerer
}

// Key is a gossip encryption key.
type Key struct {
	// Time orders the keys of a swarm, and identifies each.
	Time uint64
	Key  []byte
}

// keysWanted is the number of keys that a swarm has: the next, which is not yet used for sending, the current and
// the previous one.
const keysWanted = 3

// Session is the information about this node and the managers that comes from the agent's session.
type Session struct {
	NodeID string
	// Bind is the address to listen at; unspecified or zero for all.
	Bind netip.Addr
	// Advertise is the address that the others reach this node at.
	Advertise netip.Addr
	Keys      []Key
	// Managers are the addresses of the other managers.
	Managers []netip.Addr
}

// equal reports whether both are the same.
func (s Session) equal(o Session) bool {
	return s.NodeID == o.NodeID && s.Bind == o.Bind && s.Advertise == o.Advertise && slices.Equal(s.Managers, o.Managers) &&
		slices.EqualFunc(s.Keys, o.Keys, func(a, b Key) bool { return a.Time == b.Time && bytes.Equal(a.Key, b.Key) })
}

// Rows are the table entries that a node publishes, and the peers to publish them to.
type Rows struct {
	// NodeID is this node's ID, or empty while the swarm has no Docker Engines. The node gossips only if it is set
	// and matches Session.NodeID.
	NodeID string
	// Peers are the addresses of some of the Docker Engines.
	Peers []netip.Addr
	// Networks are those that this node is in, with its rows in each.
	Networks map[string][]netdb.Row
}

// Gossip is this node's participant in Docker's gossip protocol. It is safe for concurrent use.
type Gossip struct {
	cfg Config
	// transport opens the port. Tests replace it.
	transport func(ctx context.Context, s Session, logger *log.Logger) (memberlist.Transport, error)

	mu      sync.Mutex
	session Session
	rows    Rows
	changed chan struct{} // closed and replaced when session or rows changed
	now     *cluster      // nil while there is none
}

// New returns a Gossip that does nothing before Run.
func New(cfg Config) *Gossip {
	g := &Gossip{cfg: cfg, transport: newTransport, changed: make(chan struct{})}
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(newCollector(g))
	}
	return g
}

// SetSession updates the session. The zero Session means that the node is not in a swarm.
func (g *Gossip) SetSession(s Session) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.session.equal(s) {
		g.session = s
		g.wake()
	}
}

// SetRows sets the rows to publish. The caller must not modify r afterwards.
func (g *Gossip) SetRows(r Rows) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if r.NodeID == "" && g.rows.NodeID == "" {
		return
	}
	g.rows = r
	g.wake()
}

// wake notifies Run of a change. Callers hold mu.
func (g *Gossip) wake() {
	close(g.changed)
	g.changed = make(chan struct{})
}

func (g *Gossip) current() *cluster {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.now
}

// desiredState is a snapshot of the desired state.
type desiredState struct {
	session Session
	rows    Rows
	changed <-chan struct{}
}

func (g *Gossip) desiredState() desiredState {
	g.mu.Lock()
	defer g.mu.Unlock()
	return desiredState{g.session, g.rows, g.changed}
}

// on reports whether this node should gossip and has the address and keys to do so.
func (w desiredState) on() bool {
	return w.rows.NodeID != "" && w.rows.NodeID == w.session.NodeID && w.session.Advertise.IsValid() && len(w.session.Keys) == keysWanted
}

// name returns this node's member name: 12 hex digits, as in Docker. It is stable across restarts, so that peers
// recognize the node, but changes with the address, because Docker nodes reject a new address for a known name.
func (s Session) name() string {
	sum := sha256.Sum256([]byte("gossip " + s.NodeID + " " + s.Advertise.String()))
	return hex.EncodeToString(sum[:6])
}

// ring returns the keys in the order in which memberlist should try them. Docker nodes send with the middle key,
// which every node has received by then.
func (s Session) ring() [][]byte {
	keys := slices.SortedFunc(slices.Values(s.Keys), func(a, b Key) int { return cmp.Compare(a.Time, b.Time) })
	return [][]byte{keys[1].Key, keys[0].Key, keys[2].Key}
}

// Bounds of the exponential backoff after gossip fails.
const (
	retryFirst = 5 * time.Second
	retryMax   = 5 * time.Minute
)

// Run gossips whenever the swarm has Docker Engines, until ctx is done.
func (g *Gossip) Run(ctx context.Context) error {
	retry := backoff.New(backoff.Policy{First: retryFirst, Max: retryMax})
	for ctx.Err() == nil {
		w := g.desiredState()
		if !w.on() {
			select {
			case <-ctx.Done():
			case <-w.changed:
			}
			continue
		}
		begun := time.Now()
		err := g.participate(ctx, w)
		if err == nil || ctx.Err() != nil {
			retry.Reset()
			continue
		}
		if time.Since(begun) > retryMax {
			retry.Reset() // it had worked
		}
		g.cfg.Log.Error("gossip with Docker Engines failed, trying again: they do not receive this node's endpoints", slog.Any("error", err))
		g.rest(ctx, w, retry.Next())
	}
	return nil
}

// rest waits for pause, or until gossip is disabled or the session differs from the failed attempt's.
func (g *Gossip) rest(ctx context.Context, tried desiredState, pause time.Duration) {
	again := time.NewTimer(pause)
	defer again.Stop()
	for w := tried; w.on() && w.session.equal(tried.session); w = g.desiredState() {
		select {
		case <-ctx.Done():
			return
		case <-again.C:
			return
		case <-w.changed:
		}
	}
}

// participate runs as a cluster member until ctx is done, gossip is disabled, or the node's name or bind address
// changes.
func (g *Gossip) participate(ctx context.Context, w desiredState) error {
	c, err := g.open(ctx, w)
	if err != nil {
		return err
	}
	g.setCurrent(c)
	g.cfg.Log.Info("gossip with Docker Engines started", slog.String("name", w.session.name()), slog.Any("address", w.session.Advertise))
	err = c.run(ctx, w, g.desiredState)
	g.setCurrent(nil)
	g.cfg.Log.Info("gossip with Docker Engines stopped")
	return err
}

func (g *Gossip) setCurrent(c *cluster) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.now = c
}
