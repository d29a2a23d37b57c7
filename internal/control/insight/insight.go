package insight

import (
	"context"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server explains the state of services, tasks and the swarm. It implements skepv1.InsightServer, and keeps
// the observations of the health model in memory while this manager is the leader.
type Server struct {
	skepv1.UnimplementedInsightServer

	state   txn.State
	members ops.Membership
	// Clock is the one that stamps the records; nil means time.Now. Set it before the first call.
	Clock func() time.Time
	// RoundTrip returns the round-trip time to the farthest manager; it may be nil. Set it before the first call.
	RoundTrip func() time.Duration
	// Clones returns the hosts that have the identity of another; it may be nil. Set it before the first call.
	Clones func() []*skepv1.ClonedNode
	// Lagging returns for how long nodes have been behind with their networks; it may be nil. Set it before the first call.
	Lagging func() map[string]time.Duration
	// Autoscaler may be nil. Set it before the first call.
	Autoscaler Autoscaler
	// Responses may be nil. Set it before the first call.
	Responses Responses
	// Volumes reaches the volumes of nodes; it may be nil. Set it before the first call.
	Volumes volumecall.Dialer

	mu       sync.Mutex
	observer *health.Observer
	leading  bool
}

// Autoscaler is what the leader's autoscaler takes from the reports of nodes, and adds to the observations.
type Autoscaler interface {
	// Awaited records the services for which a node's router is holding requests.
	Awaited(nodeID string, serviceIDs []string)
	// Statuses describes the last decisions, by service ID.
	Statuses(now time.Time) map[string]*skepv1.ScaleStatus
}

// Responses is what the leader's reader of responses takes from the reports of nodes, and adds to the observations.
type Responses interface {
	// Report records the services for which a node's router has recently responded with a status 5xx.
	Report(nodeID string, serviceIDs []string)
	// Failing returns the routes that mostly fail.
	Failing() []*skepv1.FailingRoute
}

// New returns an Insight.
func New(all replica.State, members ops.Membership) *Server {
	return &Server{state: txn.New(all), members: members, observer: health.NewObserver()}
}

// Explain returns the state of a service's tasks, or of one task, and the reasons for it.
func (i *Server) Explain(ctx context.Context, req *skepv1.ExplainRequest) (*skepv1.ExplainResponse, error) {
	s, err := i.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp, err := Explain(s, req.GetTarget(), i.Observations())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// Overview summarizes the newest state.
func (i *Server) Overview(ctx context.Context, _ *skepv1.OverviewRequest) (*skepv1.OverviewResponse, error) {
	s, err := i.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return Overview(ctx, s, i.members, i.Observations()), nil
}
