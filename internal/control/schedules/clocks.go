package schedules

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// clockTimeout is how long the leader waits for another manager's time.
const clockTimeout = time.Second

// ReadClock implements skepv1.ClocksServer.
func (c *Controller) ReadClock(context.Context, *skepv1.ReadClockRequest) (*skepv1.ReadClockResponse, error) {
	return &skepv1.ReadClockResponse{Now: timestamppb.New(c.cfg.Clock())}, nil
}

// clocks is one reading of the managers' wall clocks.
type clocks struct {
	// at is when it was taken, by the monotonic clock.
	at     time.Time
	own    time.Time
	others []time.Time
}

// skew returns how far the leader's wall clock, which shows own at now, is ahead of the median.
func (c clocks) skew(own, now time.Time) time.Duration {
	return jobs.Skew(own.Add(-now.Sub(c.at)), c.others)
}

// readClocks asks the reachable managers for their time. Those that do not answer are left out.
func (c *Controller) readClocks(ctx context.Context) clocks {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	out := clocks{at: time.Now(), own: c.cfg.Clock().Round(0)}
	var (
		mu  sync.Mutex
		all sync.WaitGroup
	)
	for _, m := range c.cfg.Members() {
		if m.GetStatus().GetLeader() || m.GetStatus().GetReachability() != api.RaftMemberStatus_REACHABLE {
			continue
		}
		all.Go(func() {
			conn, err := c.cfg.Dial(m.GetAddr())
			if err != nil {
				return
			}
			resp, err := skepv1.NewClocksClient(conn).ReadClock(ctx, new(skepv1.ReadClockRequest))
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			out.others = append(out.others, resp.GetNow().AsTime().Add(-time.Since(out.at)))
		})
	}
	all.Wait()
	return out
}
