package releases

import (
	"context"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/warning"
)

// Measurer returns the anonymous volumes of tasks, as they are now.
type Measurer = func(context.Context, []*api.Task) []*skepv1.AnonymousVolume

// measureAnonymous returns the anonymous volumes of the tasks that each step replaces or removes.
func (t *stackTrial) measureAnonymous(measure Measurer) map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume {
	if measure == nil {
		return nil
	}
	after := t.State().Unscoped().View()
	steps := map[*api.Task]*skepv1.PlannedStep{}
	for _, step := range t.steps {
		for _, task := range t.ending(step, after) {
			steps[task] = step
		}
	}
	byStep := map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume{}
	for _, v := range measure(t.ctx, slices.Collect(maps.Keys(steps))) {
		step := steps[t.before.Task(v.GetTaskId())]
		byStep[step] = append(byStep[step], v)
	}
	return byStep
}

// warnOfAnonymous adds warnings about the files in those volumes.
func (t *stackTrial) warnOfAnonymous(byStep map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume) {
	for _, step := range t.steps {
		for _, v := range anonymous.Written(byStep[step]) {
			service := t.before.Service(t.before.IDByName(model.Services, step.GetName()))
			isDismissed := slices.Contains(anonymous.Dismissed(t.before, step.GetName()), v.GetPath())
			if why := backups.WrongPath(t.before, service, v); why != "" && !isDismissed {
				warning.AddToStep(step, []warning.Warning{{
					Code: warning.DataDiscarded, Target: v.GetPath(),
					Text: anonymous.Describe(step.GetName(), v) + ", which this change discards, and " + why + ". " + anonymous.Advice,
				}})
				continue
			}
			warn(step, warning.AnonymousVolume, anonymous.Describe(step.GetName(), v)+
				", which is discarded with each task that this change replaces or removes. "+anonymous.Advice)
		}
	}
}

// ending returns the running tasks that a step may replace or remove. Which ones a reduction removes is decided later.
func (t *stackTrial) ending(step *skepv1.PlannedStep, after *store.Snapshot) []*api.Task {
	if step.GetKind() != "service" || step.GetAction() == specdiff.PlanRefuse || step.GetReplaced()+step.GetRemoved() == 0 {
		return nil
	}
	id := t.before.IDByName(model.Services, step.GetName())
	return slices.DeleteFunc(anonymous.Running(t.before, id), func(task *api.Task) bool {
		return step.GetRemoved() == 0 && !orch.Dirty(after.Service(id), task, t.before.Node(task.GetNodeId()))
	})
}
