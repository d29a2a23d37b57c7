package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// This file shows the records of deployments: the list on a stack's page, and the page of each.

// recentDeployments is the number of deployments that a stack's page lists without a click.
const recentDeployments = 5

// summaries returns the deployments of a stack as the user may see them, the newest first. Pages read them only from
// here.
func (v *view) summaries(stack string) (list []*skepv1.DeploymentSummary) {
	isOperator := v.needs(logRoute) == ""
	for _, d := range deployments.Summaries(v.s, stack) {
		d = deployments.Public(d, isOperator) // a viewer's has no advice
		deployments.RevealAdvice(v.s, d)
		list = append(list, d)
	}
	return list
}

func deploymentAddress(stack, id string) string {
	return address("deployment", "name", stack, "id", id)
}

func deploymentTitle(d *skepv1.DeploymentSummary) string {
	return cmp.Or(deployments.Title(d), "Deployment "+deployments.ShortID(d))
}

func deploymentLink(d *skepv1.DeploymentSummary) span {
	return link(deploymentTitle(d), deploymentAddress(d.GetStack(), d.GetId()))
}

func deploymentBadge(d *skepv1.DeploymentSummary) span {
	state := Idle
	switch {
	case deployments.IsOpen(d), d.GetState() == deployments.Waiting:
		state = Changing
	case deployments.IsFailure(d.GetState()):
		state = Down
	case d.GetState() == deployments.Held, d.GetRegression() != nil && d.GetUndoneBy() == "":
		state = Warning
	case d.GetState() == deployments.Deployed && d.GetUndoneBy() == "":
		state = OK
	}
	return badge(state, capitalized(deployments.StateText(d)))
}

// duration shows how long a deployment has taken. The browser counts while it runs, so that the page need not be sent
// again.
func (v *view) duration(d *skepv1.DeploymentSummary) span {
	if deployments.IsOpen(d) {
		return elapsed(d.GetStarted().AsTime())
	}
	return text(deployments.Took(d, v.now).String())
}

func revisionNumber(d *skepv1.DeploymentSummary) span {
	if d.GetRevision() == 0 {
		return none()
	}
	return number(d.GetRevision())
}

// deploymentsCard lists the deployments of a stack. It is invisible without any.
func (v *view) deploymentsCard(stack string) section {
	list, out := v.summaries(stack), card("deployments-card", "Deployments")
	switch {
	case len(list) == 0:
		return out
	case len(list) <= recentDeployments:
	case v.query.Has("deployments"):
		out.More = link("Show fewer", address("stack", "name", stack))
	default:
		out.More = link(fmt.Sprintf("Show all %d", len(list)), address("stack", "name", stack, "deployments", "all"))
		list = list[:recentDeployments]
	}
	t := table{Columns: []column{
		{"Commit or message", names},
		{"State", status},
		{"Revision", numeric},
		{"By", names},
		{Name: "Started"},
		{"Took", numeric},
		{"Warnings", numeric},
	}}
	for _, d := range list {
		var warnings cell
		if d.GetWarningCount() > 0 {
			warnings = cell{number(d.GetWarningCount())}
		}
		t.add(deploymentTitle(d), cell{deploymentLink(d)}, cell{deploymentBadge(d)}, cell{revisionNumber(d)}, cell{text(deployments.By(d))},
			cell{ago(d.GetStarted().AsTime())}, cell{v.duration(d)}, warnings)
	}
	out.Blocks = []block{t.block("deployments")}
	return out
}

// deploymentNotice describes a stack's deployment from its build to its verdict. A failure is among the problems.
func (v *view) deploymentNotice(stack string) []notice {
	list := v.summaries(stack)
	n := notice{State: Changing, Title: "Deployment in progress"}
	if at := slices.IndexFunc(list, deployments.IsOpen); at >= 0 {
		if title := deployments.Title(list[at]); title != "" {
			n.Lines = []cell{{text(title)}}
		}
		if list[at].GetState() == deployments.Deploying && deployments.Of(v.s, stack) == nil {
			n.Title = "Deployment is waiting for its rollouts"
		}
		n.Lines = append(n.Lines, v.cancelLines(list[at])...)
		n.Toolbar = v.besideMain(append(toolbar{linkButton("View deployment", deploymentAddress(stack, list[at].GetId()))},
			v.cancelButtons(list[at])...))
	}
	if d := deployments.Of(v.s, stack); d != nil && d.Error == "" {
		n.Lines = append(n.Lines, progressLines(d)...)
	}
	if len(n.Lines) == 0 && len(n.Toolbar) == 0 {
		return v.checkNotice(stack)
	}
	return []notice{n}
}

// progressLines says what the leader's deployment waits for, and what remains.
func progressLines(d *deployments.Status) (lines []cell) {
	if d.Waiting != "" {
		lines = append(lines, prose("Waiting for "+d.Waiting))
	}
	if len(d.Remaining) > 0 {
		lines = append(lines, cell{text("Not deployed yet: " + strings.Join(d.Remaining, ", "))})
	}
	return append(lines, cell{text("Started "), ago(d.Started), text(" by " + authorName(d.Who) + ".")})
}

// deploymentPage shows one deployment. It outlives the services of its stack.
func deploymentPage(v *view) []section {
	stack := v.name()
	d := deployments.Select(v.summaries(stack), v.query.Get("id"))
	if d == nil {
		hint := fmt.Sprintf("A stack keeps its last %d deployments, and only its team can see them. ", deployments.KeptSummaries)
		e := empty{Title: "Stack " + stack + " has no such deployment", Hint: cell{text(hint), backToStack(stack)}}
		return []section{{ID: "missing", Blocks: []block{e.block("not-found")}}}
	}
	s := v.situationOf(stack)
	head := s.deploymentSummary(d).section()
	head.Title, head.More = deploymentTitle(d), backToStack(stack)
	problems := v.problemsOf(func(p *skepv1.Problem) bool {
		_, id := v.deploymentOf(p)
		isInOutcome := id == d.GetId() && d.GetState() != deployments.Deployed
		return !isInOutcome && slices.Contains(s.problems, p)
	})
	problems.Title = "Problems of the stack"
	outcome := slices.Concat(v.progressNotice(d), v.outcomeNotice(d), regressionNotice(d, s.problems), v.variablesNotice(stack))
	further := slices.Concat(v.runbookNotice(d), warningsNotice(d))
	return []section{head, notices("outcome", outcome...), problems, notices("further", further...), v.deploymentLogCard(d)}
}

// isPageOf reports whether the page is that of the deployment with an ID.
func (v *view) isPageOf(id string) bool {
	return v.page.ID == "deployment" && deployments.Select(deployments.Summaries(v.s, v.name()), v.query.Get("id")).GetId() == id
}

func backToStack(stack string) span {
	return link("Back to the stack", address("stack", "name", stack))
}

func (s situation) deploymentSummary(d *skepv1.DeploymentSummary) summary {
	head := summary{Status: cell{deploymentBadge(d)}}
	if head.Status[0].State == OK && len(s.problems) > 0 {
		head.Status = cell{badge(Warning, head.Status[0].Text+", but the stack has problems")}
	}
	if c := d.GetCommit(); c != nil {
		head.Facts.add("Commit", s.commitLink(s.stack, c))
		head.Facts.add("Author", text(c.GetAuthor()))
	}
	head.Facts.add("By", text(deployments.By(d)))
	head.Facts.add("Started", whenStamp(d.GetStarted()))
	head.Facts.add("Took", s.duration(d))
	head.Facts.add("Revision", revisionNumber(d))
	addBackupFacts(&head, d)
	others := s.cancelButtons(d)
	if _, isRepairable := s.nextStep(); !isRepairable {
		others = append(s.undoButtons(d), others...)
	}
	switch isLastCommit := s.git.GetStatus().GetSummaryId() == d.GetId(); {
	case s.git.GetPaused(), isLastCommit && s.git.GetStatus().GetError() != "" && !deployments.IsOpen(d):
		others = append(others, s.gitButtons()...)
	case s.git != nil:
		others = append(others, s.button("pausegit", "stack", s.stack))
	}
	head.Toolbar = s.lead(s.deploymentStep(d), others)
	return head
}

// progressNotice says what a running deployment waits for, or why it cannot be canceled.
func (v *view) progressNotice(d *skepv1.DeploymentSummary) []notice {
	if !deployments.IsOpen(d) {
		return nil
	}
	n := notice{State: Changing, Title: "Deployment in progress", Lines: v.cancelLines(d)}
	if len(n.Lines) == 0 {
		n.Lines = progressLines(deployments.Of(v.s, d.GetStack()))
	}
	return []notice{n}
}

// regressionNotice says what has failed soon after a deployment. While that lasts, it is among the problems.
func regressionNotice(d *skepv1.DeploymentSummary, problems []*skepv1.Problem) []notice {
	isReport := func(p *skepv1.Problem) bool {
		return p.GetCode() == problemcode.ReleaseUnstable && p.GetDeploymentId() == d.GetId()
	}
	r := d.GetRegression()
	if r == nil || slices.ContainsFunc(problems, isReport) {
		return nil
	}
	return []notice{{State: Warning, Title: "The release was unstable", Lines: []cell{
		prose(capitalized(r.GetText())), {text("From "), whenStamp(r.GetFirstAt()), text(" to about "), whenStamp(r.GetLastAt())},
	}}}
}

// outcomeNotice says why a deployment has not succeeded, what has become of its services, and what the stack runs
// instead.
func (v *view) outcomeNotice(d *skepv1.DeploymentSummary) []notice {
	if deployments.IsOpen(d) || d.GetState() == deployments.Deployed {
		return nil
	}
	n := notice{State: deploymentBadge(d).State, Title: outcomeTitle(d.GetState())}
	if broken := deployments.BrokenText(d); broken != "" {
		n.Lines = append(n.Lines, prose(capitalized(broken)))
	}
	isExplainedByWarnings := d.GetState() == deployments.Held && len(d.GetWarnings()) > 0
	if d.GetError() != "" && !isExplainedByWarnings {
		n.Lines = append(n.Lines, cell{output(d.GetError())})
	}
	if len(d.GetRolledBack()) > 0 {
		var links []span
		for _, name := range d.GetRolledBack() {
			links = append(links, v.serviceLink(name))
		}
		n.Lines = append(n.Lines, append(cell{text(capitalized(deployments.RollbackLabel(d)) + ": ")}, joined(", ", links)...))
	}
	for _, kept := range d.GetKept() {
		n.Lines = append(n.Lines, cell{text("Not rolled back: "), v.serviceLink(kept.GetName()), text(" (" + kept.GetReason() + ")")})
	}
	if running := v.running(d.GetStack()); running != "" && d.GetState() != deployments.Applied {
		n.Lines = append(n.Lines, cell{text("The stack now runs "), strong(running)})
	}
	return []notice{n}
}

// outcomeTitle explains a verdict other than success.
func outcomeTitle(state deployments.State) string {
	const unchanged = ", and no service was changed"
	titles := map[deployments.State]string{
		deployments.BuildFailed: "The build failed" + unchanged,
		deployments.Refused:     "The deployment was refused" + unchanged,
		deployments.Held:        "The commit is held, because it needs consent",
		deployments.Waiting:     "The commit is waiting, and is tried again",
		deployments.Failed:      "The deployment failed",
		deployments.RolledBack:  "The deployment failed, and services were rolled back",
		deployments.TimedOut:    "The deployment timed out",
		deployments.Stopped:     "The deployment was canceled",
		deployments.Replaced:    "A later change replaced this deployment",
		deployments.Interrupted: "The deployment was interrupted",
		deployments.Applied:     "The client applied the stack, and did not wait for the result",
	}
	return cmp.Or(titles[state], capitalized(deployments.StateName(state)))
}

func warningsNotice(d *skepv1.DeploymentSummary) []notice {
	if d.GetWarningCount() == 0 {
		return nil
	}
	n := notice{State: Warning, Title: phrase.Plural(int(d.GetWarningCount()), "warning")}
	for _, w := range d.GetWarnings() {
		n.Lines = append(n.Lines, prose(capitalized(w)))
	}
	if len(d.GetWarnings()) < int(d.GetWarningCount()) {
		n.Lines = append(n.Lines, cell{dim("The log has all of them.")})
	}
	return []notice{n}
}
