package replica

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// The defaults that SwarmKit's clusters start with, used until there is a cluster object.
const (
	defaultSnapshotInterval = 10_000
	defaultEntriesKept      = 500
)

const (
	heartbeatTick = 1
	electionTick  = 7
	// unsureTicks is how long a newly started member withholds its vote unless a leader contacts it:
	// long enough for a leader to reconnect, and short compared with an election.
	unsureTicks = 5
	// maxRequest is the largest entry, in bytes. SwarmKit's members refuse to propose more.
	maxRequest = 1_572_864
	// maxAppend limits the size of an append message, unless a single entry is larger. The total
	// stays below the 4 MiB that a receiver accepts.
	maxAppend      = 1 << 20
	maxInflight    = 256
	maxUncommitted = 64 << 20
	// maxPending limits the updates in flight. Further callers block.
	maxPending = 4096
	// maxBatch bounds the updates proposed together.
	maxBatch = 256
	// inboxSize limits the messages received but not yet processed. Further senders block.
	inboxSize = 1024
)

// ErrRemoved is returned by Run when the swarm has removed this member. Its data on disk is
// obsolete and must be deleted before it joins again.
var ErrRemoved = errors.New("raft: member was removed from the cluster")

// errLostLeadership is returned for updates that were in flight when leadership was lost.
var errLostLeadership = &model.Error{
	Kind: model.Unavailable,
	Text: "raft: failed to process the request: node lost leader status",
}

var errStopped = &model.Error{
	Kind: model.Unavailable,
	Text: "raft: node is stopped",
}

// Keys provides this manager's data encryption keys. The implementation stores them, encrypted with
// the key encryption key when autolock is on. Methods may be called from any goroutine.
type Keys interface {
	// DEKs returns the key that encrypts the log, and the new key during a rotation (otherwise nil).
	DEKs() (current, pending []byte, err error)
	// RotationWanted receives a value when a rotation was requested. It may be nil.
	RotationWanted() <-chan struct{}
	// BeginRotation returns the pending key after persisting it. It generates one if a rotation
	// was requested and there is none yet. It returns nil if there is nothing to do.
	BeginRotation() (pending []byte, err error)
	// FinishRotation makes the pending key the current one, durably.
	FinishRotation() error
}

// StaticKey is a Keys that never changes.
type StaticKey []byte

// DEKs implements Keys.
func (k StaticKey) DEKs() (current, pending []byte, err error) { return k, nil, nil }

// RotationWanted implements Keys.
func (k StaticKey) RotationWanted() <-chan struct{} { return nil }

// BeginRotation implements Keys.
func (k StaticKey) BeginRotation() ([]byte, error) { return nil, nil }

// FinishRotation implements Keys.
func (k StaticKey) FinishRotation() error { return nil }

// Config holds a member's identity and dependencies. Every field without a stated default is required.
type Config struct {
	// NodeID is the id of this node in the swarm.
	NodeID string
	// Addr is where other managers reach this one, host:port.
	Addr string
	// Dir is the directory of the raft log. It is created if missing.
	Dir string
	// Keys encrypt the log.
	Keys Keys
	// Dial connects to another manager; it may return before the connection is up.
	Dial func(ctx context.Context, addr string) (*grpc.ClientConn, error)
	// Caller returns the node that made an RPC and its address, as host:port or host.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	// CallerCertificate returns the client certificate of an RPC. If nil, a node's role in the
	// state always takes precedence over its certificate.
	CallerCertificate func(ctx context.Context) *x509.Certificate
	// Identify returns the node whose certificate is served at addr. If nil, address changes are not detected.
	Identify func(ctx context.Context, addr string) (nodeID string, err error)
	// Log receives log messages.
	Log *slog.Logger
	// Registerer receives the metrics. Nil registers none.
	Registerer prometheus.Registerer
	// Clock returns the time that is stamped on records. Nil is time.Now.
	Clock func() time.Time
	// TickInterval is raft's unit of time: a heartbeat is 1 tick, an election timeout 7 to 13. It should be the
	// same on all members. The default is 100 ms; the swarm's distance setting can lengthen it.
	TickInterval time.Duration
	// JoinAddr is a manager of the swarm to join. If empty, the member resumes from the log on disk
	// or, without one, starts a new swarm.
	JoinAddr string
	// Level is the feature level of this member. Zero means feature.LevelNewest.
	Level feature.Level
	// NeedsMigration reports whether a state accepts only the writes of Migrate. If it is nil, none does.
	NeedsMigration func(*store.Snapshot) bool
	// ForceNewCluster resumes from the log on disk as the only member.
	ForceNewCluster bool

	slowDisk func() // called before each write to the raft log; may be nil
}
