package ui

import (
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// This file chooses the main button of a stack's page, and of the pages of its deployments. It decides whether a
// release is to blame; only rollback.Advise decides where to return to.

// situation is what the next step for a stack depends on.
type situation struct {
	*view

	stack    string
	services stack
	// problems includes the consequences of others.
	problems []*skepv1.Problem
	// deployments has the newest first. newest and git may be nil.
	deployments []*skepv1.DeploymentSummary
	newest      *skepv1.DeploymentSummary
	git         *skepv1.GitRecord
}

func (v *view) situationOf(stack string) situation {
	s := situation{
		view: v, stack: stack, services: v.stacks()[stack], deployments: v.summaries(stack), git: gitsource.Records().Get(v.s, stack),
	}
	s.newest = deployments.Select(s.deployments, "last")
	concerns := ofStack(stack, s.services)
	for _, p := range v.overview.GetDetails() {
		for _, part := range append([]*skepv1.Problem{p}, p.GetConsequences()...) {
			if concerns(part) {
				s.problems = append(s.problems, part)
			}
		}
	}
	return s
}

// problemWith returns the stack's first problem with a code, or nil.
func (s situation) problemWith(code string) *skepv1.Problem {
	if at := slices.IndexFunc(s.problems, func(p *skepv1.Problem) bool { return p.GetCode() == code }); at >= 0 {
		return s.problems[at]
	}
	return nil
}

// nextStep returns the button or link that repairs the stack, if there is one.
func (s situation) nextStep() (step span, exists bool) {
	isOpen := deployments.IsOpen(s.newest)
	if isOpen && (s.newest.GetRollback() != nil || len(s.newest.GetRolledBack()) > 0) { // its problems are about to end
		return span{}, false
	}
	step, exists = s.advisedReturn()
	if exists || isOpen {
		return step, exists
	}
	failed := gitsource.FailedVariablesOf(s.s, s.stack)
	if names := sortedSet(append(rollback.UndoneVariables(s.s, s.stack), failed.Restorable...)); len(names) > 0 {
		return s.restoreButton(s.stack, names), true
	}
	if len(failed.Names) > 0 {
		return s.button("variables", "stack", s.stack), true
	}
	if job := s.abandonedJob(); job != "" {
		return s.stopJobButton(s.stack, job), true
	}
	switch left := s.problemWith(problemcode.GitServiceLeft); {
	case s.isDown() && s.newest != nil && rollback.RunbookOf(s.s, s.newest, s.now) != nil: // the earlier code fails too
		return linkButton("Steps to restore the data", deploymentAddress(s.stack, s.newest.GetId())+"#further"), true
	case s.git.GetStatus().GetState() == skepv1.GitStatus_HELD && !s.git.GetPaused() && !s.isDown():
		return s.button("accept", "stack", s.stack), true
	case s.isRetryAdvisable():
		return s.syncButton(s.git), true
	case left != nil && !s.isDown():
		return s.removeLeftButton(s.stack, left.GetNames()), true
	}
	return span{}, false
}

// advisedReturn returns the button of the advised rollback, if a release is to blame for a problem.
func (s situation) advisedReturn() (step span, exists bool) {
	var changes []*skepv1.ProblemChange
	for _, p := range s.problems {
		if p.GetChange().GetRollbackTo() != 0 {
			changes = append(changes, p.GetChange())
		}
	}
	if unstable := deployments.Select(s.deployments, s.problemWith(problemcode.ReleaseUnstable).GetDeploymentId()); unstable != nil {
		if advice := rollback.AdviseAfterRegression(s.s, unstable); advice.Revision != 0 {
			return s.advisedButton(kindOf(advice, s.stack), advice), true
		}
	}
	blamesSeveral := slices.ContainsFunc(changes, func(c *skepv1.ProblemChange) bool { return c.GetService() != changes[0].GetService() })
	if blamesSeveral || s.isBrokenByDeployment() {
		if advice := rollback.Advise(s.s, rollback.Request{Stack: s.stack}); advice.Revision != 0 {
			return s.advisedButton("stack", advice), true
		}
	}
	if len(changes) == 0 {
		return span{}, false
	}
	return s.advisedButton("service", adviceOf(changes[0])), true
}

// isBrokenByDeployment reports whether services still fail with what a failed deployment has given them.
func (s situation) isBrokenByDeployment() bool {
	at := slices.IndexFunc(s.deployments, func(d *skepv1.DeploymentSummary) bool { return d.GetRevision() != 0 })
	if at < 0 || s.deployments[at].GetFailure().GetNodeOutOfMemory() {
		return false
	}
	d := s.deployments[at]
	hasNoVerdict := d.GetState() == deployments.TimedOut || d.GetState() == deployments.Stopped
	return hasNoVerdict && s.isDown() || slices.ContainsFunc(s.deployments, func(d *skepv1.DeploymentSummary) bool {
		if deployments.BrokenText(d) == "" {
			return false
		}
		isUnchanged := slices.ContainsFunc(history.ChangesOf(s.s, s.stack, deployments.Revisions(d)), func(c history.Change) bool {
			return slices.Contains(d.GetBroken(), c.Name)
		})
		return isUnchanged || slices.ContainsFunc(s.problems, ofServices(d.GetBroken()...))
	})
}

// isDown reports whether requests to the stack may be failing.
func (s situation) isDown() bool {
	left := s.problemWith(problemcode.GitServiceLeft).GetNames() // which that problem itself degrades
	return s.problemWith(problemcode.RouteFailing) != nil || slices.ContainsFunc(s.services, func(o *skepv1.ServiceOverview) bool {
		spec := s.s.Service(o.GetId()).GetSpec()
		serves := !workload.RunsToCompletion(spec) && !workload.HasRuns(spec) && !slices.Contains(left, o.GetName())
		return serves && (o.GetHealth() == health.Down || o.GetHealth() == health.Degraded)
	})
}

// isRetryAdvisable reports whether the newest commit has failed, and trying it again repeats no harm.
func (s situation) isRetryAdvisable() bool {
	return hasFailedCommit(s.git) && !s.git.GetPaused() && !s.isDown() && !s.isHeadWithdrawn()
}

// isHeadWithdrawn reports whether the last deployment of the branch's newest commit was rolled back or canceled.
func (s situation) isHeadWithdrawn() bool {
	d := deployments.Select(s.deployments, s.git.GetStatus().GetHead().GetId())
	return isRolledBack(d) || d.GetState() == deployments.Stopped
}

// isRolledBack reports whether a user or an automatic rollback has undone some of a deployment.
func isRolledBack(d *skepv1.DeploymentSummary) bool {
	return d.GetUndoneBy() != "" || len(d.GetRolledBack()) > 0
}

// abandonedJob returns the job or migration that still runs although its deployment has been given up, or "".
func (s situation) abandonedJob() string {
	if state := s.newest.GetState(); state != deployments.Stopped && state != deployments.TimedOut {
		return ""
	}
	return deployments.RunningJob(s.s, s.stack)
}

// stackStep returns the main button of the stack's page, unless that is its usual one.
func (s situation) stackStep() (step span, exists bool) {
	step, exists = s.nextStep()
	if exists || len(s.problems) == 0 {
		return step, exists
	}
	if s.newest != nil && s.newest.GetState() != deployments.Deployed {
		return linkButton("View deployment", deploymentAddress(s.stack, s.newest.GetId())), true
	}
	return linkButton("Logs", address("logs", "name", s.stack)), true
}

// deploymentStep returns the main button of a deployment's page.
func (s situation) deploymentStep(d *skepv1.DeploymentSummary) span {
	if step, exists := s.nextStep(); exists {
		return step
	}
	if cancel := s.cancelButtons(d); len(cancel) > 0 {
		return cancel[0]
	}
	return linkButton("View the stack", address("stack", "name", s.stack))
}

// undoButtons returns the rollback of a deployment that is the last release of its stack, or nil.
func (s situation) undoButtons(d *skepv1.DeploymentSummary) toolbar {
	isRelease := (d.GetState() == deployments.Deployed || d.GetState() == deployments.Deploying) && d.GetRollback() == nil
	if isRelease && !isRolledBack(d) && d.GetRevision() != 0 && deployments.IsLastChange(s.deployments, d) {
		if advice := rollback.Advise(s.s, rollback.Request{Stack: s.stack, Revision: d.GetRevision()}); advice.Revision != 0 {
			return toolbar{s.advisedButton("stack", advice)}
		}
	}
	return nil
}

// kindOf returns what a rollback in a stack returns, for returnButton.
func kindOf(a rollback.Advice, stack string) string {
	if a.Name == stack {
		return "stack"
	}
	return "service"
}

func adviceOf(c *skepv1.ProblemChange) rollback.Advice {
	return rollback.Advice{Name: c.GetService(), Revision: c.GetRollbackTo(), Secrets: c.GetRollbackSecrets()}
}

// returnButton returns the button of a rollback, for the kind "stack" or "service".
func (v *view) returnButton(kind string, a rollback.Advice) span {
	action, form := "back", []string{kind, a.Name, "revision", strconv.FormatUint(a.Revision, 10)}
	if kind == "stack" {
		action = "stackback"
	}
	if a.Secrets {
		form = append(form, secretsField, "on")
	}
	return v.button(action, form...).as(v.returnLabel(kind, a), "")
}

// advisedButton is returnButton for advice. It keeps the number of tasks, unless the advice is to undo a scaling.
func (v *view) advisedButton(kind string, a rollback.Advice) span {
	b, list := v.returnButton(kind, a), v.revisionsOf(kind, a.Name)
	target := slices.IndexFunc(list, func(r history.StackRevision) bool { return r.Number == a.Revision })
	if target > 0 && target > history.ReleaseOf(list, 0) {
		b.Button.Hidden = append(b.Button.Hidden, pair{keepReplicasField, "on"})
	}
	return b
}

// revisionsOf returns the revisions of the "stack" or the "service" with a name.
func (v *view) revisionsOf(kind, name string) (list []history.StackRevision) {
	if kind == "stack" {
		return history.OfStack(v.s, name)
	}
	for _, r := range history.Of(v.s, v.serviceNamed(name).GetId()) {
		list = append(list, r.AsStack())
	}
	return list
}

// returnLabel says where a rollback leads. Services and stacks number their revisions separately, so it names its
// object unless the page is about that.
func (v *view) returnLabel(kind string, a rollback.Advice) string {
	number := strconv.FormatUint(a.Revision, 10)
	if v.name() == a.Name && (v.page.ID == kind || kind == "stack" && v.page.ID == "deployment") {
		return "Roll back to revision " + number
	}
	return "Roll back " + a.Name + " to its revision " + number
}

// lead makes a step the main button of the page, and returns the toolbar that begins with it.
func (v *view) lead(step span, others toolbar) toolbar {
	v.main, step = step, step.highlighted()
	if b := step.Button; b != nil && (b.Action == "back" || b.Action == "stackback") { // the table of revisions has it too
		b.ID += "-main"
	}
	return append(toolbar{step}, v.besideMain(others)...)
}

// highlighted gives a button or a link the emphasis of an advised step.
func (s span) highlighted() span {
	if s.Button != nil {
		return s.styled(primary)
	}
	s.Kind = "mainlink"
	return s
}

// besideMain returns some buttons without the page's main one, and without its emphasis.
func (v *view) besideMain(list toolbar) (others toolbar) {
	main := v.main.Button
	for _, s := range list {
		switch b := s.Button; {
		case b == nil && s.Href == v.main.Href:
		case b != nil && main != nil && b.Action == main.Action && slices.Equal(b.Hidden, main.Hidden):
		case b != nil && b.Style == primary:
			others = append(others, s.styled(normal))
		default:
			others = append(others, s)
		}
	}
	return others
}
