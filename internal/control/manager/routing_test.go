package manager

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// lag begins a term in which a node does not route to the tasks of an image, until catchUp is called.
func (s *swarm) lag(image string) (catchUp func()) {
	var caughtUp atomic.Bool
	s.routedChanged = make(chan struct{}, 1)
	s.routed = func(t *api.Task) bool {
		return caughtUp.Load() || !workload.Routable(t) || t.GetSpec().GetContainer().GetImage() != image
	}
	s.lead()
	return func() {
		caughtUp.Store(true)
		s.routedChanged <- struct{}{}
	}
}

func TestUpdateWaitsForRouting(t *testing.T) {
	for name, c := range map[string]struct {
		replicas uint64
		order    api.UpdateConfig_UpdateOrder
		old      int // the old tasks that keep running
	}{
		"start-first":   {3, api.UpdateConfig_START_FIRST, 3},
		"stop-first":    {3, api.UpdateConfig_STOP_FIRST, 2},
		"the last task": {1, api.UpdateConfig_STOP_FIRST, 0},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 2, func(s *swarm) {
				catchUp := s.lag("b")
				s.create(service(c.replicas, "a"))
				time.Sleep(time.Minute)
				s.edit(func(spec *api.ServiceSpec) {
					spec.Task = taskSpec("b")
					spec.Update = &api.UpdateConfig{Parallelism: 1, Order: c.order, FailureAction: api.UpdateConfig_ROLLBACK}
				})
				for range 2 {
					s.lead()
					time.Sleep(25 * time.Second)
					running := strings.Join(s.running(), " ")
					isHeld := strings.Count(running, "a@") == c.old && strings.Count(running, "b@") == 1
					if state := s.updateState(); !isHeld || state != "UPDATING" {
						s.Errorf("while a node lags, the update is %s with %s", state, running)
					}
				}
				catchUp()
				time.Sleep(time.Minute)
				s.want(int(c.replicas), "b")
				if state := s.updateState(); state != "COMPLETED" {
					s.Errorf("the update is %s", state)
				}
			})
		})
	}
}

func TestNewServiceWaitsForRouting(t *testing.T) {
	run(t, 2, func(s *swarm) {
		succeeded := func() bool {
			s.want(2, "a")
			view := s.state.View()
			return rollout.Current(rollout.Of(view, view.Service("svc"))).GetPhase() == rollout.Succeeded
		}
		catchUp := s.lag("a")
		s.create(service(2, "a"))
		time.Sleep(25 * time.Second)
		if succeeded() {
			s.Error("the rollout has succeeded while a node lags")
		}
		catchUp()
		if !succeeded() {
			s.Error("the rollout does not succeed when the node has caught up")
		}
	})
}
