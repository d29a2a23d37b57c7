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
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/warning"
)

// This file judges what a plan does to the files that tasks have written outside the volumes that their users have named.

// Measurer returns those files of some tasks, as they are now.
type Measurer = func(context.Context, []*api.Task) []*skepv1.AnonymousVolume

// measureAnonymous returns the files of the tasks that each step affects.
func (t *stackTrial) measureAnonymous(measure Measurer) map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume {
	if measure == nil {
		return nil
	}
	after := t.State().Unscoped().View()
	steps := map[*api.Task]*skepv1.PlannedStep{}
	for _, step := range t.steps {
		for _, task := range t.affected(step, after) {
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

// affected returns the running tasks that a step may replace or remove, or join with replicas that lack their files. Which
// ones a reduction removes is decided later.
func (t *stackTrial) affected(step *skepv1.PlannedStep, after *store.Snapshot) []*api.Task {
	if step.GetKind() != "service" || step.GetAction() == specdiff.PlanRefuse {
		return nil
	}
	id := t.before.IDByName(model.Services, step.GetName())
	if splitsImplicit(t.before.Service(id).GetSpec(), after.Service(id).GetSpec()) {
		return anonymous.Running(t.before, id)
	}
	if step.GetReplaced()+step.GetRemoved() == 0 {
		return nil
	}
	return slices.DeleteFunc(anonymous.Running(t.before, id), func(task *api.Task) bool {
		return step.GetRemoved() == 0 && !orch.Dirty(after.Service(id), task, t.before.Node(task.GetNodeId()))
	})
}

// splitsImplicit reports whether a service with implicit volumes goes from one replica to several. Both specs may be nil.
func splitsImplicit(old, spec *api.ServiceSpec) bool {
	return volumespec.HasImplicit(old.GetTask()) && old.GetReplicated().GetReplicas() == 1 && spec.GetReplicated().GetReplicas() > 1
}

// warnOfAnonymous adds the warnings about those files. images are those of the request.
func (t *stackTrial) warnOfAnonymous(byStep map[*skepv1.PlannedStep][]*skepv1.AnonymousVolume, images map[string]*skepv1.PlannedImage) {
	for step, change := range t.serviceChanges(images) {
		if change.old == nil {
			continue
		}
		for _, v := range anonymous.Written(byStep[step]) {
			warning.AddToStep(step, t.judgeFiles(change, v))
			warning.AddToStep(step, t.judgePlacement(change, v))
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

// judgePlacement asks before a task starts without the files in an implicit volume that its service still mounts.
func (t *stackTrial) judgePlacement(change serviceChange, v *skepv1.AnonymousVolume) []warning.Warning {
	name := model.NameOf(change.old)
	if t.rollback || !v.GetKept() || volumespec.ImplicitAt(change.spec.GetTask(), v.GetPath()) == nil || t.isDisposable(name, v.GetPath()) {
		return nil
	}
	written := anonymous.Describe(name, v)
	for _, task := range anonymous.Running(t.before, change.old.GetId()) {
		if volumes.Excludes(t.before, change.spec, task.GetNodeId()) && change.spec.GetGlobal() == nil {
			text := fmt.Sprintf("%s, and its constraints would start it on another node without them. To keep them, first run "+
				"`skep volume move %s.%d NODE`", written, name, task.GetSlot())
			return []warning.Warning{{Code: warning.MountReplaced, Text: text, Target: v.GetPath(), Protected: true}}
		}
	}
	if v.GetExample() == "" || !splitsImplicit(change.old.GetSpec(), change.spec) {
		return nil
	}
	return warning.List(warning.SeveralWriters, written+". They include a database, and each new replica would serve an empty one "+
		"of its own: keep one replica, unless the program replicates its data itself")
}

// isDisposable reports whether the files that a service writes to a path are temporary, or were dismissed.
func (t *stackTrial) isDisposable(service, target string) bool {
	return hostpath.IsTemporary(target) || slices.Contains(anonymous.Dismissed(t.before, service), target)
}

// keepAdvice says how a compose file names an implicit volume.
func keepAdvice(m *api.Mount) string {
	return fmt.Sprintf("add `data: {name: %q}` to the volumes of the file, and mount `data:%s`", m.GetSource(), m.GetTarget())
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
		text := fmt.Sprintf("%s, which were dismissed, so its new image deletes them. They include a database: to keep it, %s",
			anonymous.Describe(name, v), keepAdvice(next))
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
	isDisposable := t.isDisposable(model.NameOf(change.old), target)
	if was == nil || change.spec == nil || isDisposable || volumespec.MountTarget(change.spec.GetTask(), was.GetSource()) != "" {
		return nil
	}
	text := fmt.Sprintf("%s, which its new tasks do not get. They stay on their node: to keep using them, %s", subject, keepAdvice(was))
	return []warning.Warning{{Code: warning.MountRemoved, Text: text, Target: target, Protected: true}}
}
