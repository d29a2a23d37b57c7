// Package manager is what a leader runs: the objects every swarm has, one controller
// for services and nodes (core/task/orch and core/network/alloc), one for placement (core/task/sched),
// one for rebalancing and affinity (core/task/rebalance), the volume records, the network keys,
// and the roles of nodes.
//
// RunTerm is one term of leadership. Each controller is one goroutine that owns its
// in-memory state, all of which can be rebuilt from the store. It follows the store with a
// cursor, runs a decider on what changed, proposes the result with State.Update and decides
// again after a conflicting write. The first controller to fail ends the term.
//
// Agents run the tasks, control/dispatcher handles node sessions, control/ca handles
// certificates, and control/ops handles API requests.
package manager

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

// Membership is what the manager needs of raft's members. *replica.Replica implements it.
type Membership interface {
	// Members returns the raft members, with their node ids.
	Members() []*api.RaftMember
	// RemoveMember removes a member from the raft group. It fails if that would lose the quorum.
	RemoveMember(ctx context.Context, raftID uint64) error
	// TransferLeadership hands leadership to another member, which ends this term.
	TransferLeadership(ctx context.Context) error
}

// Config is what a Manager needs. State and NodeID must be set.
type Config struct {
	State replica.State
	// Membership may be nil where there is no raft: then roles change at once.
	Membership Membership
	// NodeID is this manager's own node.
	NodeID string
	// Level is the feature level of a swarm that this manager creates; zero means feature.LevelNewest.
	Level feature.Level
	// Bootstrap describes the swarm that this manager creates. It is nil on every manager but
	// the first, and has no effect once the objects exist.
	Bootstrap *Bootstrap
	// Log is where changes to the swarm are reported. Nil discards.
	Log *slog.Logger
	// Registerer takes the metrics and may be nil.
	Registerer prometheus.Registerer
	// Random is read for ids and keys; nil means crypto/rand.
	Random io.Reader
	// Clock returns the time to stamp on records; nil means time.Now. No decision depends on it.
	Clock func() time.Time
	// KeysApplied blocks until the connected nodes have programmed all network keys as of a state
	// version, or returns ctx's error. If nil, key rotation does not wait for nodes.
	KeysApplied func(ctx context.Context, version uint64) error
	// Routed is orch.View.Routed, and RoutedChanged gets a value when it may have become true for a task. Both may be nil.
	Routed        func(*api.Task) bool
	RoutedChanged <-chan struct{}
	// Traffic returns how many requests the routers have completed to a task, and how many of them failed with 5xx. The
	// counts grow every few seconds while the task's service has canaries, and start at zero in each term. It may be nil.
	Traffic func(taskID string) (requests, failures uint64)
	// Responses returns the recent responses of a service's routes, if any had a status 5xx. It may be nil.
	Responses func(serviceID string) []*skepv1.RouteResponses
}

// Manager runs terms of leadership, one at a time.
type Manager struct {
	state     replica.State
	members   Membership
	self      string
	level     feature.Level
	boot      *Bootstrap
	log       *slog.Logger
	metrics   *metrics
	random    io.Reader
	clock     func() time.Time
	taken     func(ctx context.Context, version uint64) error // may be nil
	traffic   func(taskID string) (requests, failures uint64)
	responses func(serviceID string) []*skepv1.RouteResponses // may be nil

	routed        func(*api.Task) bool
	routedChanged <-chan struct{} // may be nil
}

// New returns a Manager and registers its metrics.
func New(c Config) *Manager {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Random == nil {
		c.Random = rand.Reader
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	if c.Level == 0 {
		c.Level = feature.LevelNewest
	}
	if c.Traffic == nil {
		c.Traffic = func(string) (uint64, uint64) { return 0, 0 }
	}
	if c.Routed == nil {
		c.Routed = func(*api.Task) bool { return true }
	}
	return &Manager{
		traffic: c.Traffic, responses: c.Responses, routed: c.Routed, routedChanged: c.RoutedChanged,
		state: c.State, members: c.Membership, self: c.NodeID, level: c.Level, boot: c.Bootstrap,
		log: c.Log, metrics: newMetrics(c.Registerer, c.State), random: c.Random, clock: c.Clock, taken: c.KeysApplied,
	}
}

// RunTerm does a leader's work until ctx ends or something fails: it returns ctx's
// error, or the first failure.
func (m *Manager) RunTerm(ctx context.Context) error {
	if err := m.bootstrap(ctx); err != nil {
		return fmt.Errorf("initialize swarm: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.runServices(ctx) })
	group.Go(func() error { return m.runPlacement(ctx) })
	group.Go(func() error { return m.runMoves(ctx) })
	group.Go(func() error { return m.runVolumes(ctx) })
	group.Go(func() error { return m.runPayloads(ctx) })
	group.Go(func() error { return m.runCluster(ctx) })
	group.Go(func() error { return m.runRoles(ctx) })
	return group.Wait()
}

// newID makes an id. The random source of a process does not fail.
func (m *Manager) newID() string {
	id, err := model.NewID(m.random)
	if err != nil {
		panic(fmt.Sprintf("manager: %v", err))
	}
	return id
}
