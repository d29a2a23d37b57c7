package deployplan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
)

// awaitRollouts judges a deployment that writes no further service.
func (d *decision) awaitRollouts() {
	if d.run.GetError() != "" {
		failures := d.run.GetFailures()
		if len(failures) == 0 { // a version before 1.3.0 has stored only the text
			failures = []*deployments.Failure{{Arguments: []string{d.run.GetError()}}}
		}
		d.conclude(missed(cmp.Or(d.run.GetStopped(), deployments.Failed), failures...), true)
		return
	}
	w := d.observe(wait{key: "rollouts", watches: d.watches()})
	d.plan.Progress = w.lines()
	v := w.outcome(d.now)
	if v.IsOpen() {
		return
	}
	d.endWait()
	d.run.Progress = d.plan.Progress
	d.noteTasks(w, v)
	isOwnFailure := slices.ContainsFunc(w.watches, func(one watch) bool { return one.Verdict.IsMissed() && one.Changed })
	if refusals := d.routeRefusals(); v.IsReached() && len(refusals) > 0 {
		v, isOwnFailure = missed(deployments.Failed, refusals...), true
	}
	if closed := d.closedPorts(); v.IsReached() && len(closed) > 0 {
		v, isOwnFailure = missed(deployments.Failed, closed...), d.hasChanges()
	}
	d.conclude(v, isOwnFailure)
}

// noteTasks records what a wait has found besides its verdict.
func (d *decision) noteTasks(w *wait, v verdict.Verdict) {
	for _, one := range w.watches {
		for _, text := range one.Last.GetWarnings() {
			deployments.Warn(d.run, warning.Rollout, "warning: service "+one.name+": "+text)
		}
		if text := one.Last.GetKilled(); text != "" && one.Changed {
			deployments.Warn(d.run, warning.Note, "note: service "+one.name+": "+text)
		}
		hasCanaries := rollout.HasCanaries(one.Last.GetRollout())
		d.run.HasCanaries = d.run.GetHasCanaries() || hasCanaries
		if p := one.Progress; v.IsReached() && p.Running < p.Want && !hasCanaries {
			const text = "warning: service %s has only %d of %d tasks after its rollout: see `skep explain %[1]s`"
			deployments.Warn(d.run, warning.Rollout, fmt.Sprintf(text, one.name, p.Running, p.Want))
		}
	}
}

// routeRefusals returns a failure for each service with forward authentication whose tasks no request reaches.
func (d *decision) routeRefusals() (list []*deployments.Failure) {
	for _, s := range d.run.GetServices() {
		for _, text := range health.AuthRefusals(d.Visible, d.Visible.Service(s.GetServiceId()), d.now) {
			list = append(list, deployments.NewFailure(deployments.CodeRouteRefused, s.GetName(), text))
		}
	}
	return list
}

// closedPorts returns a failure for each service whose running tasks do not listen at a route's port. No rollout finds
// that if only the label has changed. The release of other services is not blamed, but a repeated deployment fails again.
func (d *decision) closedPorts() (list []*deployments.Failure) {
	hasChanges := d.hasChanges()
	for _, s := range d.run.GetServices() {
		switch text := health.ClosedPort(health.Input{State: d.Visible, Observed: d.Observed}, s.GetServiceId()); {
		case text == "":
		case s.GetSkipped() && hasChanges:
			deployments.Warn(d.run, warning.Rollout, "warning: service "+s.GetName()+": "+text)
		default:
			list = append(list, deployments.NewFailure(deployments.CodeRoutePortClosed, s.GetName(), text))
		}
	}
	return list
}

func (d *decision) hasChanges() bool {
	return slices.ContainsFunc(d.run.GetServices(), func(s *skepv1.DeploymentService) bool { return !s.GetSkipped() })
}

// conclude acts on the verdict of the rollouts. Unless they have succeeded, it stops the migrations that have failed.
// isOwnFailure is unset if only services have failed that the deployment has not changed.
func (d *decision) conclude(v verdict.Verdict, isOwnFailure bool) {
	d.plan.abandonsJobs = d.isGivenUp(v)
	if d.plan.abandonsJobs {
		v = d.withAbandonedJobs(v)
	}
	if v.State != deployments.Failed {
		d.end(v)
		return
	}
	d.run.Phase, d.run.Failures = deployments.RollingBack, nil
	deployments.AddFailures(d.run, v.Failures...)
	// Any task may have used up a node's memory, and the earlier release would meet the same node.
	isOfRelease := func(f *deployments.Failure) bool { return deployments.IsCause(f) && !f.GetNodeOutOfMemory() }
	d.startRollback(isOwnFailure && slices.ContainsFunc(v.Failures, isOfRelease))
}

// isGivenUp reports whether a deployment has not succeeded, and no other one has taken over its jobs.
func (d *decision) isGivenUp(v verdict.Verdict) bool {
	if v.State == deployments.Replaced {
		return deployments.Summaries(d.State, d.Stack)[0].GetRollback() != nil
	}
	return v.State == deployments.Failed || v.State == deployments.TimedOut || v.State == deployments.Stopped
}

// withAbandonedJobs adds to a verdict which jobs make no further attempt.
func (d *decision) withAbandonedJobs(v verdict.Verdict) verdict.Verdict {
	for _, job := range deployments.FailedJobs(d.State, d.run) {
		abandoned := deployments.NewFailure(deployments.CodeJobAbandoned, model.NameOf(job))
		if !slices.ContainsFunc(v.Failures, func(f *deployments.Failure) bool { return proto.Equal(f, abandoned) }) {
			v = v.With(abandoned)
		}
	}
	return v
}

// end gives the deployment its verdict.
func (d *decision) end(v verdict.Verdict) {
	if d.run != nil {
		d.run.Phase, d.run.Failures = deployments.Ended, nil
		deployments.AddFailures(d.run, v.Failures...)
	}
	d.plan.verdict, d.plan.Wake = &v, time.Time{}
}
