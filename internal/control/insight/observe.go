package insight

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/platform/wire"
)

func (i *Server) now() time.Time {
	if i.Clock == nil {
		return time.Now()
	}
	return i.Clock()
}

// Run observes the changes of the state for one term of leadership, until ctx ends.
func (i *Server) Run(ctx context.Context) error {
	cursor := i.state.Unscoped().Follow()
	i.locked(func() { i.leading = true })
	defer i.locked(func() { i.leading, i.observer = false, health.NewObserver() })
	for {
		events, _, err := cursor.Next(ctx)
		if err != nil {
			return nil // the term ended
		}
		now := i.now()
		i.locked(func() {
			for _, e := range events {
				i.observer.Apply(e, now)
			}
		})
	}
}

func (i *Server) locked(f func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	f()
}

// Report replaces the report of the calling node.
func (i *Server) Report(ctx context.Context, req *skepv1.NodeReport) (*skepv1.ReportResponse, error) {
	nodeID, _, err := wire.CallerNode(ctx)
	if err != nil {
		return nil, err
	}
	if i.Autoscaler != nil {
		i.Autoscaler.Awaited(nodeID, req.GetAwaitedServices())
	}
	if i.Responses != nil {
		i.Responses.Report(nodeID, req.GetFailingServices())
	}
	req.AwaitedServices, req.FailingServices = nil, nil
	i.locked(func() { i.observer.Report(nodeID, req, i.now()) })
	return new(skepv1.ReportResponse), nil
}

// Observe returns the observations of this leader.
func (i *Server) Observe(context.Context, *skepv1.ObserveRequest) (*skepv1.Observations, error) {
	return i.Observations(), nil
}

// Observations is Observe for the components of this leader.
func (i *Server) Observations() *skepv1.Observations {
	var observed *skepv1.Observations
	i.locked(func() { observed = i.observer.Observations(i.now()) })
	if i.Autoscaler != nil {
		observed.Scaling = i.Autoscaler.Statuses(i.now())
	}
	if i.Responses != nil {
		observed.FailingRoutes = i.Responses.Failing()
	}
	if i.Clones != nil {
		observed.Clones = i.Clones()
	}
	if i.Lagging != nil {
		observed.LaggingNodes = map[string]*timestamppb.Timestamp{}
		for id, lag := range i.Lagging() {
			observed.LaggingNodes[id] = timestamppb.New(i.now().Add(-lag))
		}
	}
	if i.RoundTrip != nil {
		observed.ManagerRoundTripMs = uint32(i.RoundTrip().Milliseconds())
	}
	return observed
}
