package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// This file finds what begins to fail soon after a successful deployment, and reports it once the leader has stored it.

// maxRegressionText bounds the error of a task in a regression, in characters.
const maxRegressionText = 200

// Regression returns what fails since a deployment and worked before it, or nil. Of the observations, it reads only the
// failing routes.
func Regression(in Input, d *skepv1.DeploymentSummary, now time.Time) *skepv1.Regression {
	if !now.Before(deployments.WatchedUntil(d)) {
		return nil
	}
	suspects := deployments.Suspects(in.State, d)
	if !slices.ContainsFunc(suspects, func(c history.Change) bool { return !c.IsNew }) { // as after a first deployment
		return nil
	}
	in.OmitOutput = true
	e := newEvaluation(in, now)
	e.servicesOnly = true
	e.read(slices.Collect(in.State.ServicesOfStack(d.GetStack())))
	crash, route := e.crashSince(d, suspects), e.routeFailureSince(d)
	if crash != nil && route != nil {
		crash.LastAt = route.GetLastAt()
	}
	return cmp.Or(crash, route)
}

// crashSince returns the crashes of the services that a deployment has updated, or nil.
func (e *evaluation) crashSince(d *skepv1.DeploymentSummary, suspects []history.Change) (found *skepv1.Regression) {
	for _, c := range suspects {
		v := e.service(c.Service)
		if c.IsNew || e.failedBefore(v, timeOf(d.GetStarted())) {
			continue
		}
		// The verdict has judged the crashes during the rollout.
		judged := model.Earlier(timeOf(d.GetEnded()), timeOf(v.rollout.GetReplaced()))
		for t := range e.State.TasksByService(v.GetId()) {
			at := model.StatusTime(t)
			isOfRelease := workload.Crashed(t) && e.current(v.record, t) && created(t).After(timeOf(d.GetStarted())) && at.After(judged)
			if !isOfRelease || e.nodeExplains(t) || e.siblingWasDown(v, at) {
				continue
			}
			if found == nil {
				found = &skepv1.Regression{Text: crashText(c.Name, fmt.Sprintf("%.*s", maxRegressionText, printable.Line(e.endOf(t))))}
			}
			found.FirstAt, found.LastAt = stamp(model.Earlier(timeOf(found.GetFirstAt()), at)), stamp(later(timeOf(found.GetLastAt()), at))
			if !slices.Contains(found.GetServices(), c.Name) && len(found.GetServices()) < MaxNamed {
				found.Services = append(found.Services, c.Name)
			}
		}
	}
	return found
}

func crashText(service, end string) string { return "service " + service + " has crashed: " + end }

// routeFailureSince returns a route of the stack that has begun to fail since a deployment, or nil. Its service may be a
// proxy that the deployment has not changed.
func (e *evaluation) routeFailureSince(d *skepv1.DeploymentSummary) *skepv1.Regression {
	for _, v := range e.services {
		for _, f := range e.failingRoutes(v.record) {
			since := timeOf(f.GetSince())
			isNew := since.After(timeOf(d.GetStarted())) && !e.routeFailedBefore(v, d)
			if e.wasMeantToFix(d, v) {
				since, isNew = later(since, timeOf(d.GetEnded())), true
			}
			isOfRelease := isNew && !e.isDeployedAgainBy(d, since)
			if isOfRelease && e.lasted(since, Grace) && !e.siblingWasDown(v, since) && !e.nodeHasFailed(since) {
				return &skepv1.Regression{
					Services: []string{v.GetName()}, OfRoute: true, Text: e.failingText(f), FirstAt: stamp(since), LastAt: stamp(e.now),
				}
			}
		}
	}
	return nil
}

// wasMeantToFix reports whether a deployment has replaced one that was making a route of a service fail. If the route
// still fails, this one is no better.
func (e *evaluation) wasMeantToFix(d *skepv1.DeploymentSummary, v *service) bool {
	return slices.ContainsFunc(deployments.Summaries(e.State, d.GetStack()), func(earlier *skepv1.DeploymentSummary) bool {
		r := earlier.GetRegression()
		isOfRoute := r.GetOfRoute() && slices.Contains(r.GetServices(), v.GetName())
		return isOfRoute && earlier.GetRevision() < d.GetRevision() && timeOf(d.GetStarted()).Before(deployments.WatchedUntil(earlier))
	})
}

// routeFailedBefore reports whether a route of a service was failing when a deployment began. It asks the timeline,
// because an observation begins again with each leader, and with each task that has had no request yet.
func (e *evaluation) routeFailedBefore(v *service, d *skepv1.DeploymentSummary) bool {
	return timeline.HadProblem(e.State, v.GetName(), problemcode.RouteFailing, timeOf(d.GetStarted()))
}

// nodeHasFailed reports whether a node has ended a task of the services around a time, or is not ready while it has one.
func (e *evaluation) nodeHasFailed(at time.Time) bool {
	for _, v := range e.services {
		for t := range e.State.TasksByService(v.GetId()) {
			node := e.State.Node(t.GetNodeId())
			isCutOff := wanted(t) && node != nil && node.GetStatus().GetState() != api.NodeStatus_READY
			if isCutOff || e.nodeExplains(t) && model.StatusTime(t).After(at.Add(-outageLag)) {
				return true
			}
		}
	}
	return false
}

// isDeployedAgainBy reports whether a later deployment had begun to change the stack by some time.
func (e *evaluation) isDeployedAgainBy(d *skepv1.DeploymentSummary, at time.Time) bool {
	return slices.ContainsFunc(deployments.Summaries(e.State, d.GetStack()), func(other *skepv1.DeploymentSummary) bool {
		return other.GetRevision() > d.GetRevision() && timeOf(other.GetStarted()).Before(at)
	})
}

// regressionProblems reports the deployments whose regression lasts.
func regressionProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, stack := range e.stacks {
		written := timeOf(deployments.Histories().Resource(e.State, stack).GetMeta().GetUpdatedAt())
		if e.now.Sub(written) > deployments.QuietPeriod { // which saves decoding it
			continue
		}
		for _, d := range deployments.Summaries(e.State, stack) {
			if deployments.IsRegressed(e.State, d, e.now) && !e.routeIsRepaired(d) {
				e.validUntil = model.Earlier(e.validUntil, deployments.WatchedUntil(d))
				list = append(list, e.regressionProblem(d))
			}
		}
	}
	return list
}

// routeIsRepaired reports whether the route of a regression has stopped failing after the rollback of a service. The
// other services of the deployment may still have their versions from it.
func (e *evaluation) routeIsRepaired(d *skepv1.DeploymentSummary) bool {
	r := d.GetRegression()
	if !r.GetOfRoute() {
		return false
	}
	hasRollback := false
	for service := range e.State.ServicesOfStack(d.GetStack()) {
		if len(e.failingRoutes(service)) > 0 {
			return false
		}
		hasRollback = hasRollback || history.IsRolledBack(e.State, service.GetId(), timeOf(r.GetFirstAt()))
	}
	return hasRollback
}

func (e *evaluation) regressionProblem(d *skepv1.DeploymentSummary) *skepv1.Problem {
	r, stack := d.GetRegression(), d.GetStack()
	p := &skepv1.Problem{
		Code: problemcode.ReleaseUnstable, Severity: Impaired, Kind: OfServices, Names: r.GetServices(), Since: r.GetFirstAt(),
		Subject: "stack " + stack, Stack: stack, DeploymentId: d.GetId(), Command: "skep deployments " + stack + " " + deployments.ShortID(d),
	}
	cause := deployments.Credit(d)
	if deployments.Title(d) == "" {
		cause = fmt.Sprintf("the deployment of revision %d, by %s", d.GetRevision(), deployments.By(d))
	}
	p.Text = fmt.Sprintf("stack %s: %s. Likely cause: %s. Deploy a fix", stack, e.regressionText(r), cause)
	if command := rollback.AdviseAfterRegression(e.State, d).Command(); command != "" {
		p.Text, p.Command = p.GetText()+orRun(command), command
	}
	return p
}

// regressionText says what fails. The stored text quotes no output, so it prefers the last crash that the task history
// has.
func (e *evaluation) regressionText(r *skepv1.Regression) string {
	if e.OmitOutput || r.GetOfRoute() || len(r.GetServices()) == 0 {
		return r.GetText()
	}
	name, text, last := r.GetServices()[0], r.GetText(), timeOf(r.GetFirstAt())
	for t := range e.State.TasksByService(e.State.IDByName(model.Services, name)) {
		if at := model.StatusTime(t); workload.Crashed(t) && !at.Before(last) && !e.nodeExplains(t) {
			text, last = crashText(name, e.endOf(t)), at
		}
	}
	return text
}
