package deployplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
)

// update deploys the services in the order of their dependencies, and then removes the obsolete ones.
func (d *decision) update() {
	if d.Refusal != nil && d.Refusal.Write != nil {
		d.afterRefusal()
		return
	}
	for deployments.Remaining(d.run) > 0 {
		s := d.next()
		if s == nil {
			stuck := d.memory.services[slices.IndexFunc(d.memory.services, func(s *service) bool { return !d.isDeployed(s.GetName()) })]
			d.fail(missed(deployments.Failed, deployments.NewFailure(deployments.CodeDependencyCycle, stuck.GetName(), stuck.GetKey())))
			return
		}
		if !d.awaitDependencies(s) || d.removeReplaced(s) || !d.deploy(s) {
			return
		}
	}
	if d.handOverRoutes() && !d.remove(d.obsolete()) {
		d.plan.updated = &verdict.Verdict{State: deployments.Deployed}
	}
}

// afterRefusal handles a write that has failed. If the swarm denies it, which the plan did not, obsolete services use the
// quota that it needs.
func (d *decision) afterRefusal() {
	w, kind := d.Refusal.Write, model.KindOf(d.Refusal.Err)
	if kind == model.Denied && w.Operation != Remove && d.makeRoom() {
		return
	}
	v := missed(deployments.Failed, deployments.NewFailure(deployments.CodeWriteFailed, w.Name, string(w.Operation), d.Refusal.Err.Error()))
	if kind == model.Unavailable || kind == model.Internal {
		v.State = deployments.Interrupted
	}
	d.fail(v)
}

// fail ends the updates, and says which services the deployment has removed, and which it leaves.
func (d *decision) fail(v verdict.Verdict) {
	for _, s := range d.obsolete() {
		deployments.Warn(d.run, warning.ServiceLeft, "note: service "+model.NameOf(s)+" was not removed, because the deployment failed")
	}
	if removed := d.run.GetRemoved(); len(removed) > 0 {
		v = v.With(deployments.NewFailure(deployments.CodeAlreadyRemoved, "", strings.Join(removed, ", "), d.Stack))
	}
	if v.State != deployments.TimedOut && v.State != deployments.Interrupted { // whatever has stopped a dependency
		v.State = deployments.Failed
	}
	d.plan.updated = &v
}

// awaitDependencies reports whether the dependencies of a service run, or have completed if it requires that.
func (d *decision) awaitDependencies(s *service) (areReady bool) {
	for _, on := range s.GetDependencies() {
		switch v := d.awaitDependency(s, on); {
		case v.IsOpen():
			return false
		case v.IsReached():
		case on.GetOptional():
			cause, _, _ := strings.Cut(v.Reason(), "\n")
			deployments.Warn(d.run, warning.Rollout, fmt.Sprintf("warning: deploying service %s although %s, which it depends on, is not ready: %s",
				s.GetKey(), d.service(on.GetName()).GetKey(), cause))
		default:
			d.fail(v.With(deployments.NewFailure(deployments.CodeDependentSkipped, s.GetName(), s.GetKey())))
			return false
		}
	}
	return true
}

// awaitDependency waits for a service once, however many others depend on it. After a stall, only those that tolerate one
// do not wait again.
func (d *decision) awaitDependency(s *service, on *dependency) verdict.Verdict {
	w := watchOf(deployments.ServiceOf(d.run, on.GetName()), verdict.Started)
	if on.GetCompletes() {
		w.Goal = verdict.Completed
	}
	w.Stall = d.stallOf(s, on)
	key, toleratesStall := fmt.Sprint("dependency ", on.GetName(), " ", w.Goal), w.Stall != nil && w.Stall.Limit > 0
	if v, isKnown := d.memory.awaited[key]; isKnown && (toleratesStall || !v.Has(deployments.CodeStalled)) {
		return v
	}
	observed, v := d.awaitReported(wait{key: key, watches: []watch{w}})
	lacksRoom := v.IsMissed() && observed.watches[0].Last.GetInsufficientResources()
	if lacksRoom && slices.ContainsFunc(d.obsolete(), reserves) && d.makeRoom() {
		return verdict.Verdict{}
	}
	d.remember(key, v)
	return v
}

// remember keeps the verdict of a wait that has ended.
func (d *decision) remember(key string, v verdict.Verdict) {
	if v.IsOpen() {
		return
	}
	if d.memory.awaited == nil {
		d.memory.awaited = map[string]verdict.Verdict{}
	}
	d.memory.awaited[key] = v
}

// deploy creates or updates a service. It reports whether that is deployed without a write.
func (d *decision) deploy(s *service) (isSkipped bool) {
	have, record := d.named(s.GetName()), deployments.ServiceOf(d.run, s.GetName())
	isAsPlanned := deployments.SpecDigest(have) == s.GetReplaces()
	if !isAsPlanned && !d.run.GetOptions().GetOverwrite() {
		code := deployments.CodeServiceChanged
		if have == nil || s.GetReplaces() == "" {
			code = deployments.CodeServiceCreatedOrRemoved
		}
		d.fail(missed(deployments.Failed, deployments.NewFailure(code, s.GetName())))
		return false
	}
	w := &Write{Operation: Create, Name: s.GetName(), Service: have, Spec: model.Clone(s.spec), RegistryAuth: s.GetRegistryAuth()}
	record.Skipped = false
	if have == nil {
		d.write(w)
		return false
	}
	w.Operation, w.Spec.Task.ForceUpdate = Update, have.GetSpec().GetTask().GetForceUpdate()
	var progress watch
	if s.GetUnchanged() && isAsPlanned {
		progress = d.judge(watch{name: s.GetName(), serviceID: have.GetId()}, time.Time{})
	}
	switch rerun := d.whyRerun(have, progress); {
	case rerun != "":
		w.Spec.Task.ForceUpdate++
		record.Reason = cmp.Or(record.GetReason(), "runs again: "+rerun)
	case progress.Last != nil && !isWronglyPaused(progress):
		return d.skip(s, w, progress)
	}
	d.write(w)
	return false
}

// whyRerun returns why a job or a migration must run even if it is unchanged, or "".
func (d *decision) whyRerun(have *api.Service, progress watch) string {
	switch {
	case !workload.RunsToCompletion(have.GetSpec()):
		return ""
	case progress.Last.GetRollout().GetAbandoned() && progress.Last.GetGaveUp() != nil:
		return "its last deployment has failed"
	}
	return reruns.Of(d.State, d.Stack)[model.NameOf(have)]
}

// isWronglyPaused reports whether the update of a migration is paused although that has succeeded, as versions before
// 0.6.0 left it.
func isWronglyPaused(w watch) bool {
	return w.Last.GetRollout().GetPaused() && w.Progress.Verb == "complete" && w.Progress.Running == w.Progress.Want
}

// skip handles a service that already has the spec of the files: it only refreshes its registry credentials and its
// defaults. An update would resume a paused release and run a job again. It fails if the service's last release did.
func (d *decision) skip(s *service, w *Write, progress watch) (isSkipped bool) {
	have, r := w.Service.GetSpec(), progress.Last.GetRollout()
	deployments.ServiceOf(d.run, w.Name).Skipped = true
	hasNewLogin := w.RegistryAuth != "" && w.RegistryAuth != have.GetTask().GetContainer().GetPullOptions().GetRegistryAuth()
	if (hasNewLogin || w.NewDefaults() != nil) && d.memory.refreshed != w.Name {
		w.Operation, d.memory.refreshed = Refresh, w.Name
		d.write(w)
		return false
	}
	text := "unchanged service " + w.Name
	switch v := progress.Verdict; {
	case v.IsMissed() && r.GetPaused():
		d.fail(v.With(deployments.NewFailure(deployments.CodeStaysPaused, w.Name, pauseAdvice(w.Name, r))))
		return false
	case v.IsMissed() && model.IsJob(have): // the wait reports any other service
		d.fail(v)
		return false
	case rollout.RolledBack(r) && s.GetUnresolved():
		d.fail(missed(deployments.Failed, deployments.NewFailure(deployments.CodeImageUnknown, w.Name)))
		return false
	case rollout.RolledBack(r):
		text += ": its last update was rolled back to what the files describe"
	case defaultsOf(s.before) == "":
		text += ": it gets Skep's defaults in place of Docker's, and no task restarts"
	}
	deployments.Report(d.run, skepv1.DeploymentMessage_KIND_CHANGE, text)
	deployments.MarkDeployed(d.run, w.Service, r.GetId(), false)
	return true
}

func defaultsOf(spec *api.ServiceSpec) string {
	return spec.GetAnnotations().GetLabels()[workload.DefaultsLabel]
}

// pauseAdvice returns the next step for a service whose rollout is paused.
func pauseAdvice(name string, r *skepv1.Rollout) string {
	resume := "`skep resume " + name + "`"
	switch {
	case r.GetCause().GetNodeOutOfMemory():
		return "free memory on the node, then run " + resume
	case rollout.Returns(r): // another rollback would undo this one
		return "deploy a fix, or run " + resume
	}
	return "deploy a fix, or run `skep rollback " + name + "` or " + resume
}
