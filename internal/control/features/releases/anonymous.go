package releases

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file judges what a plan does to the files that tasks have written outside the volumes that their users have named.

// Measurer returns those files of some tasks, as they are now.
type Measurer = func(context.Context, []*api.Task) []*skepv1.AnonymousVolume

// measureAnonymous returns the files of the tasks that each step replaces or removes.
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

// warnOfAnonymous adds the warnings about those files. images are those of the request.
func (t *stackTrial) warnOfAnonymous(byStep map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume, images map[string]*skepv1.PlannedImage) {
	for step, change := range t.serviceChanges(images) {
		if change.old == nil {
			continue
		}
		for _, v := range anonymous.Written(byStep[step]) {
			warning.AddToStep(step, t.judgeFiles(change, v))
		}
		for _, target := range anonymous.Paths(change.old.GetSpec()) {
			isMeasured := slices.ContainsFunc(byStep[step], func(v *skepv1.AnonymousVolume) bool { return v.GetPath() == target })
			if !isMeasured {
				warning.AddToStep(step, t.leavesImplicit(change, target, "service "+step.GetName()+" may have files at "+target))
			}
		}
	}
}

// judgeFiles returns the warning about the files at one path, if they need one.
func (t *stackTrial) judgeFiles(change serviceChange, v *skepv1.AnonymousVolume) []warning.Warning {
	name := model.NameOf(change.old)
	written, wrongPath := anonymous.Describe(name, v), anonymous.WrongPath(t.before, change.old, v)
	switch next := volumespec.ImplicitAt(change.spec.GetTask(), v.GetPath()); {
	case next != nil:
		return t.judgeNewImage(change, next, v)
	case v.GetKept():
		return t.leavesImplicit(change, v.GetPath(), written)
	case slices.Contains(anonymous.Dismissed(t.before, name), v.GetPath()):
		return nil
	case wrongPath != "":
		text := written + ", which this change discards, and " + wrongPath + ". " + anonymous.Advice(name)
		return []warning.Warning{{Code: warning.DataDiscarded, Text: text, Target: v.GetPath(), Protected: true}}
	case v.GetPath() == anonymous.Layer:
		return nil
	default:
		return warning.List(warning.AnonymousVolume,
			written+", which is discarded with each task that this change replaces or removes. "+anonymous.Advice(name))
	}
}

// judgeNewImage asks before another program runs on the files of an implicit volume. They may be data, or the code of
// the former one.
func (t *stackTrial) judgeNewImage(change serviceChange, next *api.Mount, v *skepv1.AnonymousVolume) []warning.Warning {
	name := model.NameOf(change.old)
	isAnswered := slices.Contains(volumespec.KeptFiles(change.old.GetSpec().GetAnnotations().GetLabels()), v.GetPath())
	switch {
	case !change.hasNewImage():
		return nil
	case volumespec.StartsFresh(next) && v.GetExample() != "":
		text := fmt.Sprintf("%s, which were dismissed, so its new image deletes them. They include a database: to keep it, declare "+
			"a volume with the name %s in the file, and mount it there", anonymous.Describe(name, v), next.GetSource())
		return []warning.Warning{{Code: warning.DataDiscarded, Text: text, Target: v.GetPath(), Protected: true}}
	case volumespec.StartsFresh(next):
		return warning.List(warning.Note, "note: "+anonymous.Describe(name, v)+", which were dismissed, so its new image starts without them")
	case t.rollback || isAnswered || hostpath.IsTemporary(v.GetPath()) || !change.mayBeAnotherProgram():
		return nil
	}
	text := anonymous.Describe(name, v) + ", and its new image would run on them. If they are data, accept this once, and all later " +
		"images get them too"
	if v.GetExample() == "" {
		text += ". If they are a copy of the former image's code, run `skep volume dismiss --fresh " + name + "`, and each new image starts fresh"
	}
	return []warning.Warning{{Code: warning.ImageOnFiles, Text: text, Target: v.GetPath(), Protected: true}}
}

// leavesImplicit warns if a service stays, and no longer mounts the implicit volume at a path. subject begins the text.
func (t *stackTrial) leavesImplicit(change serviceChange, target, subject string) []warning.Warning {
	was := volumespec.ImplicitAt(change.old.GetSpec().GetTask(), target)
	isDisposable := hostpath.IsTemporary(target) || slices.Contains(anonymous.Dismissed(t.before, model.NameOf(change.old)), target)
	if was == nil || change.spec == nil || isDisposable || volumespec.MountTarget(change.spec.GetTask(), was.GetSource()) != "" {
		return nil
	}
	text := fmt.Sprintf("%s, which its new tasks do not get. They stay in volume %s: to keep using them, declare a volume with that "+
		"name in the file, and mount it there", subject, was.GetSource())
	return []warning.Warning{{Code: warning.MountRemoved, Text: text, Target: target, Protected: true}}
}
