package deployplan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// revisions returns those of the stack that the deployment has made.
func (d *decision) revisions() (list []uint64) {
	for _, summary := range d.summaries {
		list = append(list, deployments.Revisions(summary)...)
	}
	return list
}

// startRollback plans the rollback that the label skep.rollback=stack asks for. With undoesCommit, it adds the one that
// the stack's git connection asks for. A deployment that another has followed leaves the stack to that one.
func (d *decision) startRollback(undoesCommit bool) {
	if !deployments.IsNewest(d.State, d.summaries[0]) {
		return
	}
	failed, _ := history.Companions(d.State, d.Stack)
	req, cause := rollback.Request{Trigger: rollback.ByStack, Stack: d.Stack}, "the update of service "+model.NameOf(failed)+" failed"
	for _, summary := range d.summaries {
		if undoesCommit && summary.GetCommit() != nil && gitsource.Records().Get(d.State, d.Stack).GetRollsBack() {
			req.Commit, cause = &rollback.Commit{Run: d.run, Revisions: d.revisions()}, "the deployment of "+deployments.Title(summary)+" failed"
		}
	}
	if failed == nil && req.Commit == nil {
		return
	}
	plan, _ := rollback.For(d.State, req) // only that of a user fails
	d.plan.kept = plan.Kept
	if d.Refusal == nil || d.Refusal.Write != nil {
		d.plan.Rollback, d.plan.RollbackCause = plan, cause
		return
	}
	d.plan.rollbackRefusal = d.Refusal.Err.Error()
	for _, step := range plan.Steps {
		if step.Writes { // the refusal can name objects of other teams
			reason := "the swarm refuses it: see `skep rollback " + step.Name + "`"
			d.plan.kept = append(d.plan.kept, &skepv1.KeptService{Name: step.Name, Reason: reason})
		}
	}
}

// awaitRollbacks waits until each service of a failed deployment runs or has failed. One that was not rolled back may
// have failed too, and may roll itself back meanwhile.
func (d *decision) awaitRollbacks() {
	if d.startRollback(false); d.plan.Stores() {
		return
	}
	v := missed(deployments.Failed, d.run.GetFailures()...)
	names := history.RolledBackFrom(d.State, d.Stack, d.revisions())
	d.plan.Progress = d.run.GetProgress()
	if len(names) == 0 {
		if !d.mayStillRollBack() {
			d.end(d.withConsentAdvice(v))
		}
		return
	}
	d.noteRolledBack(names)
	var watches []watch
	for _, s := range rollback.Touched(d.State, d.run, d.revisions()) {
		watches = append(watches, watch{name: model.NameOf(s), serviceID: s.GetId()})
	}
	w := d.observe(wait{key: "rollback of " + strings.Join(names, " "), watches: watches, awaitsEach: true})
	if !w.hasExpired(d.now) && slices.ContainsFunc(w.watches, func(one watch) bool { return one.Verdict.IsOpen() }) {
		return
	}
	d.end(d.afterRollbacks(v, w, names))
}

// mayStillRollBack waits for the rollouts whose failure would roll something back, and reports whether one continues. A
// verdict before their end would advise a step that the leader then takes itself.
func (d *decision) mayStillRollBack() bool {
	watches := slices.DeleteFunc(d.watches(), func(one watch) bool {
		spec := d.State.Service(one.serviceID).GetSpec()
		return !one.Begun || spec.GetUpdate().GetFailureAction() != api.UpdateConfig_ROLLBACK
	})
	if len(watches) == 0 {
		return false
	}
	w := d.observe(wait{key: "rollouts that may roll back", watches: watches, awaitsEach: true})
	return !w.hasExpired(d.now) && slices.ContainsFunc(w.watches, func(one watch) bool { return one.Verdict.IsOpen() })
}

// noteRolledBack records which services are being rolled back, and which of their settings stay.
func (d *decision) noteRolledBack(names []string) {
	summary := &skepv1.DeploymentSummary{State: deployments.Deploying, RolledBack: names}
	d.plan.Progress = append(slices.Clip(d.plan.Progress), deployments.RollbackText(summary))
	if slices.Equal(names, d.memory.rolledBack) {
		return
	}
	d.plan.rolledBack, d.memory.rolledBack = names, names
	for _, name := range names {
		if service := d.named(name); service != nil {
			d.plan.kept = append(d.plan.kept, rollout.CurrentOf(d.State, service).GetKept()...)
		}
	}
}

// afterRollbacks returns the verdict of a failed deployment once the wait for its services has ended.
func (d *decision) afterRollbacks(v verdict.Verdict, w *wait, rolledBack []string) verdict.Verdict {
	v.State = deployments.RolledBack
	for _, one := range w.watches {
		own := one.Verdict
		if own.IsOpen() {
			own = verdict.TimedOut([]verdict.Watch{one.Watch})
		}
		for _, text := range health.AuthRefusals(d.Visible, d.Visible.Service(one.serviceID), d.now) {
			own = missed(deployments.Failed, deployments.NewFailure(deployments.CodeRouteRefused, one.name, text))
		}
		if own.IsReached() || own.State == deployments.Replaced {
			continue
		}
		v.State, d.plan.down = deployments.Failed, append(d.plan.down, one.name)
		isNamed := slices.ContainsFunc(v.Failures, func(f *deployments.Failure) bool { return f.GetService() == one.name })
		if slices.Contains(rolledBack, one.name) {
			v = v.With(deployments.NewFailure(deployments.CodeRollbackFailed, one.name, own.Reason()))
		} else if !isNamed {
			v.Failures = slices.Concat(v.Failures, own.Failures)
		}
	}
	return d.withConsentAdvice(v)
}

// withConsentAdvice names the command that also returns what a rollback has kept.
func (d *decision) withConsentAdvice(v verdict.Verdict) verdict.Verdict {
	summary := d.summaries[0]
	needsConsent := slices.ContainsFunc(slices.Concat(summary.GetKept(), d.plan.kept), (*skepv1.KeptService).GetNeedsConsent)
	if !needsConsent {
		return v
	}
	advice := rollback.Advice{Name: cmp.Or(summary.GetRollback().GetService(), d.Stack), Revision: summary.GetRollback().GetRevision()}
	if working := history.Working(history.OfStack(d.State, d.Stack)); summary.GetRollback() == nil && len(working) > 0 {
		advice.Revision = working[0]
	}
	if advice.Revision == 0 {
		return v
	}
	command := advice.Command() + " --accept"
	if v.State == deployments.RolledBack {
		text := "if the settings that stay are wrong, `" + command + "` rolls them back too"
		return v.With(deployments.NewFailure(deployments.CodeSettingKept, "", text))
	}
	return v.With(deployments.NewFailure(deployments.CodeConsentMayHelp, "", command))
}
