package manager

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// TestLargeServicesAreDecidedInParts has a leader write more at once than one entry of the log takes: the state
// refuses larger ones.
func TestLargeServicesAreDecidedInParts(t *testing.T) {
	run(t, 3, func(s *swarm) {
		for _, name := range []string{"a", "b", "c", "d"} {
			large := service(10, "img:1")
			large.Id, large.Spec.Annotations.Name = name, name
			large.Spec.Task.GetContainer().Env = []string{strings.Repeat("x", 100_000)}
			s.create(large)
		}
		synctest.Wait()
		for task := range s.state.View().Tasks() {
			if task.GetStatus().GetState() != api.TaskState_RUNNING {
				t.Errorf("task %s is %s", task.GetId(), task.GetStatus().GetState())
			}
		}
		if n := s.state.View().Len(model.Tasks); n != 40 {
			t.Errorf("%d tasks, want 40", n)
		}
	})
}
