package manager

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
)

// steps are by how much the clocks of successive leaders are ahead.
func steps() []time.Duration {
	return []time.Duration{26 * time.Hour, 0, time.Hour, -30 * time.Minute, 3 * time.Second, -26 * time.Hour}
}

// TestRestartWhateverTheClocksShow: a task that failed is back after its delay, counted from what the
// leader itself has seen: a clock that is set and a next leader's that differs add nothing to it.
func TestRestartWhateverTheClocksShow(t *testing.T) {
	run(t, 2, func(s *swarm) {
		failures := 0
		s.taskOutcome = func(task *api.Task) (api.TaskState, time.Duration) {
			if failures > 0 && task.GetStatus().GetState() == api.TaskState_RUNNING {
				failures--
				return api.TaskState_FAILED, 0
			}
			return api.TaskState_RUNNING, 0
		}
		s.create(service(1, "a"))
		s.want(1, "a")
		for _, next := range steps() {
			for _, change := range []string{"a clock that is set", "a next leader"} {
				failures = 1
				s.editNode(nodeID(1), func(n *api.Node) { n.Spec.Annotations.Labels["again"] = next.String() + change }) // has the agents look again
				s.want(0, "a")
				time.Sleep(time.Second)
				s.ahead.Store(int64(next))
				if change == "a next leader" {
					s.lead()
				}
				time.Sleep(5100 * time.Millisecond)
				s.want(1, "a")
				if t.Failed() {
					t.Fatalf("with %s, %v ahead", change, next)
				}
			}
		}
	})
}

// TestUpdateWhateverTheClocksShow: an update across leaders whose clocks differ ends in its time, and
// replaces each task once.
func TestUpdateWhateverTheClocksShow(t *testing.T) {
	run(t, 3, func(s *swarm) {
		svc := service(6, "v0")
		svc.Spec.Update = &api.UpdateConfig{Parallelism: 2, Delay: durationpb.New(2 * time.Second)}
		s.create(svc)
		s.want(6, "v0")
		for _, next := range steps() {
			image := "v" + next.String()
			s.edit(func(spec *api.ServiceSpec) { spec.Task = taskSpec(image) })
			time.Sleep(time.Second)
			s.ahead.Store(int64(next))
			s.lead()
			time.Sleep(2 * time.Second)
			s.ahead.Add(int64(-10 * time.Minute))
			time.Sleep(20 * time.Second)
			synctest.Wait()
			s.want(6, image)
			view := s.state.View()
			if state := view.Service("svc").GetUpdateStatus().GetState(); state != api.UpdateStatus_COMPLETED {
				t.Errorf("the update to %s is %v", image, view.Service("svc").GetUpdateStatus())
			}
			made := slices.Collect(func(yield func(*api.Task) bool) {
				for task := range view.Tasks() {
					if task.GetSpec().GetContainer().GetImage() == image && !yield(task) {
						return
					}
				}
			})
			if len(made) != 6 {
				t.Errorf("the update to %s made %d tasks\n%s", image, len(made), s.dump())
			}
		}
	})
}

// TestSilenceWhateverTheClocksShow: a node's tasks stay wanted for a minute of the leader's own time.
func TestSilenceWhateverTheClocksShow(t *testing.T) {
	run(t, 3, func(s *swarm) {
		s.create(service(3, "a"))
		s.want(3, "a")
		before := s.running()
		for _, next := range steps() {
			s.editNode(nodeID(1), func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
			time.Sleep(20 * time.Second)
			s.ahead.Store(int64(next))
			s.lead()
			time.Sleep(30 * time.Second)
			s.editNode(nodeID(1), func(n *api.Node) { n.Status.State = api.NodeStatus_READY })
			time.Sleep(10 * time.Second)
			if now := s.running(); !slices.Equal(before, now) {
				t.Errorf("with a leader %v ahead: %v, before the silence %v", next, now, before)
			}
		}
	})
}
