package verdict

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

func TestWaitLastsUntilNodesRoute(t *testing.T) {
	progress := func(unrouted uint32) *skepv1.RolloutProgress {
		return &skepv1.RolloutProgress{
			ServiceName: "web", Wanted: 2, Running: 2, Serving: 2, Unrouted: unrouted, Rollout: &skepv1.Rollout{Phase: rollout.Succeeded},
		}
	}
	for _, g := range []Goal{Success, Replicas, Started} {
		w, now := Watch{Subject: Subject{Goal: g}}, time.Now()
		limit := Limit{Deadline: now.Add(time.Second)}
		for range 2 {
			w = Judge(w, progress(1), time.Time{}, now)
			limit = Extend(limit, []Watch{w}, now)
			if !w.Verdict.IsOpen() || !strings.Contains(w.Line(), awaitingRoutes) || !limit.Deadline.After(now) {
				t.Errorf("goal %d: while a node lags, got %q with %v, and %s left", g, w.Line(), w.Verdict, limit.Deadline.Sub(now))
			}
			now = now.Add(15 * time.Second)
		}
		w = Judge(w, progress(0), time.Time{}, now)
		if !w.Verdict.IsReached() {
			t.Errorf("goal %d: once the nodes route, got %q", g, w.Line())
		}
	}
}
