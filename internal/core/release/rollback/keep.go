package rollback

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides which services stay when their stack is rolled back.

const isJob = "it is a job or a migration"

// keep leaves the service of a step as it is, and returns its entry in Kept. otherwise says how to make it return.
func (p *Plan) keep(step *Step, reason, otherwise string) *skepv1.KeptService {
	step.Spec, step.Writes, step.Stays = step.Service.GetSpec(), false, true
	step.Notes = append(step.Notes, strings.TrimSuffix("not rolled back, because "+reason+"; "+otherwise, "; "))
	kept := &skepv1.KeptService{Name: step.Name, Reason: reason}
	p.Kept = append(p.Kept, kept)
	return kept
}

// keepUnlessAccepted is keep for a service that returns with the user's consent.
func (p *Plan) keepUnlessAccepted(step *Step, reason string) {
	p.keep(step, reason, p.howToAccept()).NeedsConsent = true
}

func (p *Plan) howToAccept() string {
	return "`" + cmp.Or(p.accept, "skep rollback --accept") + "` rolls it back too"
}

// runsWhenWritten reports whether any of some specs is that of a migration, or of a job without a schedule.
func runsWhenWritten(specs ...*api.ServiceSpec) bool {
	return slices.ContainsFunc(specs, func(spec *api.ServiceSpec) bool { return workload.RunsToCompletion(spec) && !workload.Scheduled(spec) })
}

// asksToRerun reports whether any of some specs is that of a job or a migration with the label skep.rollback=rerun.
func asksToRerun(specs ...*api.ServiceSpec) bool {
	return slices.ContainsFunc(specs, func(spec *api.ServiceSpec) bool {
		return workload.RunsToCompletion(spec) && spec.GetAnnotations().GetLabels()[workload.RollbackLabel] == history.RollbackRerun
	})
}

// keepJobs keeps the jobs and migrations, whose earlier versions would meet newer data.
func (sc *scope) keepJobs(p *Plan) {
	for _, step := range p.Steps {
		now := step.Service.GetSpec()
		switch {
		case !step.Writes, !runsWhenWritten(now, step.Spec), sc.Jobs, asksToRerun(now, step.Spec):
		case step.Spec == nil:
			p.keep(step, isJob, "--jobs removes it")
		default:
			p.keep(step, isJob, "--jobs runs its earlier version")
		}
	}
}

// keepDatabases keeps the protected services that would only get an older image of their tag, unless nothing else would
// return. Repeating a rollback does not downgrade them.
func (sc *scope) keepDatabases(p *Plan) {
	var databases []*Step
	hasOtherChange := sc.isRolledBack()
	for _, step := range p.Steps {
		isProtected := step.Writes && step.Service != nil && step.Spec != nil && volumes.Protects(sc.s, step.Service.GetSpec())
		if isProtected && onlyTagMoved(sc.s, step.Spec, step.Service.GetSpec()) && works(sc.s, step.Service) {
			databases = append(databases, step)
		} else if step.Writes {
			hasOtherChange = true
		}
	}
	if !hasOtherChange {
		return
	}
	for _, step := range databases {
		advice := cmp.Or(Advise(sc.s, Request{Service: step.Service}).Command(), "skep rollback "+step.Name)
		p.keep(step, "it is protected, and only its tag has a new image", "`"+advice+"` downgrades it")
	}
}

// keepMounts keeps the protected services whose data would no longer be seen, unless they have never been ready with it.
// One that would be removed may leave its data to another service, as after a rename.
func (sc *scope) keepMounts(p *Plan) {
	for _, step := range p.Steps {
		now := step.Service.GetSpec()
		if !step.Writes || now == nil || !volumes.Protects(sc.s, now) && !volumes.Exclusive(now) {
			continue
		}
		heirs := []*Step{step}
		if step.Spec == nil {
			heirs = p.Steps
		}
		for _, m := range now.GetTask().GetContainer().GetMounts() {
			isSeen := slices.ContainsFunc(heirs, func(heir *Step) bool { return hasMount(heir.Spec.GetTask(), m) })
			hasData := volumespec.PersistsWrites(m) && (m.GetType() != api.Mount_BIND || hostdirs.IsWritten(m))
			if hasData && !volumespec.IsImplicit(m) && !isSeen && sc.hasBeenReadyWith(step.Service, m) {
				p.keepUnlessAccepted(step, "it would no longer see its data in "+m.GetSource())
				break
			}
		}
	}
}

// hasMount reports whether a spec has the files of a mount at the same path, by itself or as a part of a larger one.
func hasMount(spec *api.TaskSpec, m *api.Mount) bool {
	filesOf := func(m *api.Mount) string { return path.Join(m.GetSource(), m.GetVolumeOptions().GetSubpath()) }
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), func(other *api.Mount) bool {
		below, isBelow := strings.CutPrefix(filesOf(m)+"/", strings.TrimSuffix(filesOf(other), "/")+"/")
		return other.GetType() == m.GetType() && isBelow && path.Join(other.GetTarget(), below) == path.Clean(m.GetTarget())
	})
}

// readyAfter is how long a task that has ended must have lived to count as one that was ready.
const readyAfter = time.Minute

// hasBeenReadyWith reports whether a service may have served clients with a mount.
func (sc *scope) hasBeenReadyWith(service *api.Service, m *api.Mount) bool {
	for t := range sc.s.TasksByService(service.GetId()) {
		lived := model.StatusTime(t).Sub(t.GetMeta().GetCreatedAt().AsTime())
		wasReady := model.Started(t) && model.Terminal(t.GetStatus().GetState()) && !reason.OfTask(t).Has(reason.NeverHealthy) &&
			lived > readyAfter
		if hasMount(t.GetSpec(), m) && (workload.Ready(t) || wasReady) {
			return true
		}
	}
	return slices.ContainsFunc(history.WithVerdicts(sc.s, service), func(r history.Revision) bool {
		return !r.Incomplete && hasMount(r.Spec.GetTask(), m)
	})
}

// onlyTagMoved reports whether two specs differ only in the image that a registry has had for their tag.
func onlyTagMoved(s *store.Snapshot, then, now *api.ServiceSpec) bool {
	oldTag, oldDigest, _ := strings.Cut(then.GetTask().GetContainer().GetImage(), "@")
	tag, digest, _ := strings.Cut(now.GetTask().GetContainer().GetImage(), "@")
	if tag != oldTag || digest == oldDigest || digest == "" || imagecopies.Kept(s)[digest] != nil { // the latter was built or loaded
		return false
	}
	changes := history.ChangesWithConfigs(s, then, now)
	return len(history.NewValues(then, now)) == 0 && !slices.ContainsFunc(changes, func(c specdiff.SpecChange) bool {
		return !slices.Contains([]string{"image", "placement platforms", "force update"}, c.What)
	})
}

// hasFailed reports whether tasks of a service's current rollout have failed, and it has not succeeded since.
func hasFailed(s *store.Snapshot, service *api.Service) bool {
	return rollout.CurrentOf(s, service).GetCause() != nil
}

// works reports whether a service has not failed, and has a task that is ready.
func works(s *store.Snapshot, service *api.Service) bool {
	return !hasFailed(s, service) && slices.ContainsFunc(slices.Collect(s.TasksByService(service.GetId())), workload.Ready)
}
