package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
)

// connectionOf describes the git connection of a stack. It is nil if there is none.
func connectionOf(s *store.Snapshot, stack string) *skepv1.GitInfo {
	r := gitsource.Records().Get(s, stack)
	if r == nil {
		return nil
	}
	return gitsource.Describe(s, r)
}

// running returns the commit or the message of what a stack runs, or "".
func (v *view) running(stack string) string {
	if info := connectionOf(v.s, stack); info != nil {
		return info.GetRunning()
	}
	return gitsource.CurrentMessage(v.s, stack)
}

// addGitFacts adds the commit or the message of what a stack runs, and the branch that it follows, if any.
func (v *view) addGitFacts(head *summary, stack string) {
	info := connectionOf(v.s, stack)
	if info == nil {
		head.Facts.add("Runs", text(v.running(stack)))
		return
	}
	status := info.GetStatus()
	head.Facts.add("Runs", v.withCommitLink(stack, text(cmp.Or(info.GetRunning(), "no commit yet")))...)
	head.Facts.add("Branch", text(cmp.Or(info.GetSource().GetBranch(), "default")+" of "+info.GetSource().GetUrl()))
	head.Facts.add("Git", v.gitState(info)...)
	if deployments.SummaryOf(v.s, stack, status.GetSummaryId()) != nil { // which has the warnings
		return
	}
	for _, w := range gitsource.Warnings(status) {
		if w.Message() != status.GetError() { // which the state has
			head.Facts.add("Warning", prose(w.Message())...)
		}
	}
}

// gitState describes the state of a connection. In place of a deployment's error, it links to that deployment.
func (v *view) gitState(info *skepv1.GitInfo) cell {
	stack, status, state := info.GetSource().GetStack(), info.GetStatus(), info.GetSummary()
	quotes := func(failure, id string) bool {
		return failure != "" && strings.Contains(state, gitsource.Cause(failure)) && deployments.SummaryOf(v.s, stack, id) != nil
	}
	switch apply := status.GetApply(); {
	case quotes(status.GetError(), status.GetSummaryId()) && gitsource.IsCanceled(v.s, gitsource.Records().Get(v.s, stack)):
		return cell{link("Commit "+gitsource.ShortID(status.GetAttempted())+" was canceled", deploymentAddress(stack, status.GetSummaryId()))}
	case quotes(status.GetError(), status.GetSummaryId()):
		return cell{link(capitalized(gitsource.Verdict(status)), deploymentAddress(stack, status.GetSummaryId()))}
	case quotes(apply.GetError(), apply.GetSummaryId()):
		return cell{link("Applying the variables failed", deploymentAddress(stack, apply.GetSummaryId()))}
	}
	return prose(capitalized(state))
}

// gitBadges returns the state of a stack's newest commit, unless that runs.
func (v *view) gitBadges(stack string) []span {
	r := gitsource.Records().Get(v.s, stack)
	switch status := r.GetStatus(); {
	case status.GetState() == skepv1.GitStatus_DEPLOYING:
		return []span{badge(Changing, "Deploying")}
	case status.GetState() == skepv1.GitStatus_WAITING, status.GetBlockedBy() != "":
		return []span{badge(Changing, "Commit waiting")}
	case status.GetState() == skepv1.GitStatus_HELD:
		return []span{badge(Warning, "Commit held")}
	case status.GetError() != "" && !gitsource.IsCanceled(v.s, r):
		return []span{badge(Warning, "Commit failed")}
	}
	return nil
}

// hasFailedCommit reports whether the last commit of a connection, which may be nil, has failed or waits.
func hasFailedCommit(r *skepv1.GitRecord) bool {
	state := r.GetStatus().GetState()
	return r.GetStatus().GetError() != "" && state != skepv1.GitStatus_DEPLOYING && state != skepv1.GitStatus_HELD
}

// syncButton deploys the newest commit of a branch.
func (v *view) syncButton(r *skepv1.GitRecord) span {
	b := v.button("sync", "stack", r.GetSource().GetStack())
	if hasFailedCommit(r) {
		return b.as("Retry", "")
	}
	return b
}

// gitButtons returns the actions of a stack that follows a branch, and nil for any other.
func (s situation) gitButtons() toolbar {
	switch {
	case s.git == nil:
		return nil
	case s.git.GetPaused():
		return toolbar{s.button("resumegit", "stack", s.stack)}
	}
	list := toolbar{s.syncButton(s.git)}
	if s.isHeadWithdrawn() {
		list[0] = list[0].styled(normal)
	}
	if s.git.GetStatus().GetState() == skepv1.GitStatus_HELD {
		list = append(list, s.button("accept", "stack", s.stack))
	}
	return append(list, s.button("pausegit", "stack", s.stack))
}

// commitLink links the short ID of a stack's commit to its forge, if that is known.
func (v *view) commitLink(stack string, c *skepv1.GitCommit) span {
	if href := gitsource.CommitURL(gitsource.Records().Get(v.s, stack).GetSource(), c.GetId()); href != "" {
		return span{Kind: "external", Text: gitsource.ShortID(c), Href: href}
	}
	return span{Kind: "code", Text: gitsource.ShortID(c), Title: c.GetId()}
}

// withCommitLink links the beginning of a text, if that is a commit which the stack's job has deployed.
func (v *view) withCommitLink(stack string, message span) cell {
	id, rest, _ := strings.Cut(message.Text, " ")
	c := deployments.Select(deployments.Summaries(v.s, stack), id).GetCommit()
	if c == nil || gitsource.ShortID(c) != id {
		return cell{message}
	}
	message.Text = " " + rest
	return cell{v.commitLink(stack, c), message}
}

// checkNotice says that a requested check of a stack's branch has not been completed.
func (v *view) checkNotice(stack string) []notice {
	r := gitsource.Records().Get(v.s, stack)
	if !gitsource.Requested(r) || r.GetPaused() || gitsource.JobError(v.s, r) != "" {
		return nil
	}
	return []notice{{State: Changing, Title: "Checking the branch", Lines: []cell{{text("A deployment appears here when it starts.")}}}}
}

// deploymentOf returns the stack whose deployments a problem is about, and the ID of the summary. Each may be "".
func (v *view) deploymentOf(p *skepv1.Problem) (stack, id string) {
	if p.GetDeploymentId() != "" || len(p.GetNames()) != 1 {
		return p.GetStack(), p.GetDeploymentId()
	}
	switch p.GetCode() {
	case problemcode.GitCommitFailed, problemcode.GitCommitHeld, problemcode.GitCommitOverdue:
		stack = strings.TrimPrefix(p.GetNames()[0], model.GitJobPrefix)
		id = gitsource.Records().Get(v.s, stack).GetStatus().GetSummaryId()
	case problemcode.DeploymentFailed:
		stack = p.GetNames()[0]
		all := v.summaries(stack)
		if at := slices.IndexFunc(all, func(d *skepv1.DeploymentSummary) bool { return d.GetDeploymentId() != "" }); at >= 0 {
			id = all[at].GetId()
		}
	}
	return stack, id
}

// withoutError describes the problem of a failed deployment to a user who may not read its error. It is "" otherwise.
func (v *view) withoutError(p *skepv1.Problem) string {
	isOfCommit := p.GetCode() == problemcode.GitCommitFailed || p.GetCode() == problemcode.GitCommitOverdue
	if !isOfCommit && p.GetCode() != problemcode.DeploymentFailed || len(p.GetNames()) != 1 || v.needs(logRoute) == "" {
		return ""
	}
	stack, what := p.GetNames()[0], "the deployment failed"
	if isOfCommit {
		stack = strings.TrimPrefix(stack, model.GitJobPrefix)
		what = gitsource.Verdict(gitsource.Records().Get(v.s, stack).GetStatus())
	}
	if running := v.running(stack); running != "" {
		what += ". The stack runs " + running
	}
	return "stack " + stack + ": " + what
}
