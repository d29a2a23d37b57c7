package releases

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/overlap"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/warning"
)

// noteOverlaps marks the steps whose tasks start first by default. An anonymous volume shows that an image has a VOLUME.
func (t *stackTrial) noteOverlaps(anonymous map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume) {
	after := t.State().Unscoped().View()
	for _, step := range t.steps {
		if step.GetReplaced() > 0 && step.GetCanaries() == 0 && len(anonymous[step]) == 0 {
			t.noteOverlap(step, after.Service(after.IDByName(model.Services, step.GetName())))
		}
	}
}

// noteOverlap marks a step if its service starts first by default, and adds a note if none of its tasks has done so yet.
func (t *stackTrial) noteOverlap(step *skepv1.PlannedStep, updated *api.Service) {
	if spec := updated.GetSpec(); spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST || !overlap.ByDefault(spec) {
		return
	}
	for task := range present(t.before, updated.GetId()) {
		if !overlap.Allows(task, t.before.Node(task.GetNodeId())) {
			return
		}
	}
	step.Overlaps = true
	if !slices.ContainsFunc(slices.Collect(t.before.TasksByService(updated.GetId())), workload.OverlapsByDefault) {
		warn(step, warning.Overlap, "note: service "+model.NameOf(updated)+": "+overlap.Notice)
	}
}

// noteDefaults shows that a service which is otherwise unchanged gets other defaults.
func noteDefaults(step *skepv1.PlannedStep, old, spec *api.ServiceSpec) {
	was, is := old.GetAnnotations().GetLabels()[workload.DefaultsLabel], spec.GetAnnotations().GetLabels()[workload.DefaultsLabel]
	if was != is {
		step.Action, step.Changes = specdiff.PlanUpdate, []*skepv1.SettingChange{{What: "label " + workload.DefaultsLabel, From: was, To: is}}
	}
}
