package releases

import (
	"iter"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/placement"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// place records the scheduler's reasons if no node would accept a task of the service.
func (t *stackTrial) place(step *skepv1.PlannedStep, s *api.Service) {
	task := orch.NewTask(s, t.before.Cluster(), 1, "", api.TaskState_RUNNING, "planned", time.Time{})
	explain := func(tasks iter.Seq[*api.Task]) ([]sched.Refusal, []string) {
		return placement.Scheduler(t.before, func(yield func(*api.Task) bool) {
			for other := range tasks {
				if other.GetServiceId() != s.GetId() && !yield(other) { // its own tasks would free their resources
					return
				}
			}
		}).Explain(task)
	}
	// A node that runs the service usually still suits it, and unless it has a cluster volume, that depends only on the
	// tasks there.
	if !slices.ContainsFunc(task.GetSpec().GetContainer().GetMounts(), volumespec.IsClusterMount) {
		for running := range present(t.before, s.GetId()) {
			if _, suitable := explain(t.before.Whole().TasksByNode(running.GetNodeId())); slices.Contains(suitable, running.GetNodeId()) {
				return
			}
			break
		}
	}
	if refused, suitable := explain(t.before.Whole().Tasks()); len(suitable) == 0 {
		step.Refusals = preview.DescribeRefusals(t.before, refused)
	}
}
