package releases

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/startfirst"
	"github.com/skep-dev/skep/internal/core/warning"
)

// noteOverlaps marks the steps whose tasks start first by default. An anonymous volume shows that an image has a VOLUME.
func (t *stackTrial) noteOverlaps(anonymous map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume) {
	after := t.State().Unscoped().View()
	for _, step := range t.steps {
		if step.GetReplaced() == 0 || step.GetCanaries() > 0 {
			continue
		}
		updated := after.Service(after.IDByName(model.Services, step.GetName()))
		if len(anonymous[step]) == 0 {
			t.noteOverlap(step, updated)
			t.noteOutage(step, updated)
		}
	}
}

// noteOverlap marks a step if its service starts first by default, and adds a note if none of its tasks has done so yet.
func (t *stackTrial) noteOverlap(step *skepv1.PlannedStep, updated *api.Service) {
	if spec := updated.GetSpec(); spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST || !startfirst.ByDefault(spec) {
		return
	}
	for task := range present(t.before, updated.GetId()) {
		if !startfirst.Allows(task, t.before.Node(task.GetNodeId())) {
			return
		}
	}
	step.Overlaps = true
	if !slices.ContainsFunc(slices.Collect(t.before.TasksByService(updated.GetId())), workload.OverlapsByDefault) {
		warn(step, warning.Overlap, "note: service "+model.NameOf(updated)+": "+startfirst.Notice)
	}
}

// noteOutage notes that the only task of a service with a route stops first, although it has started first by default.
func (t *stackTrial) noteOutage(step *skepv1.PlannedStep, updated *api.Service) {
	spec, old := updated.GetSpec(), t.before.Service(updated.GetId()).GetSpec()
	hasOverlapped := startfirst.ByDefault(old) ||
		slices.ContainsFunc(slices.Collect(present(t.before, updated.GetId())), workload.OverlapsByDefault)
	stopsFirst := !startfirst.ByDefault(spec) && spec.GetUpdate().GetOrder() != api.UpdateConfig_START_FIRST
	if hasOverlapped && stopsFirst && model.Replicas(spec) == 1 && routes.Labeled(updated) {
		warn(step, warning.Note, "note: service "+model.NameOf(updated)+" no longer starts first, because it cannot or must not run twice: "+
			"in this and later releases, its route is down until the new task is ready")
	}
}

// noteDefaults shows that a service which is otherwise unchanged gets other defaults.
func noteDefaults(step *skepv1.PlannedStep, old, spec *api.ServiceSpec) {
	describe := func(a *api.Annotations) string {
		switch {
		case !workload.HasDefaults(a):
			return "Docker's"
		case workload.LeavesOrderOpen(a):
			return "Skep's"
		}
		return "Skep's with order stop-first"
	}
	if was, is := describe(old.GetAnnotations()), describe(spec.GetAnnotations()); was != is {
		step.Action, step.Changes = specdiff.PlanUpdate, []*skepv1.SettingChange{{What: "defaults", From: was, To: is}}
	}
}
