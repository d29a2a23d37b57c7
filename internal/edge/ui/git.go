package ui

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/rollback"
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
	head.Facts.add("Runs", text(cmp.Or(info.GetRunning(), "no commit yet")))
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
	case quotes(status.GetError(), status.GetSummaryId()):
		return cell{link(capitalized(gitsource.Verdict(status)), deploymentAddress(stack, status.GetSummaryId()))}
	case quotes(apply.GetError(), apply.GetSummaryId()):
		return cell{link("Applying the variables failed", deploymentAddress(stack, apply.GetSummaryId()))}
	}
	return prose(capitalized(state))
}

// gitBadges returns the state of a stack's newest commit, unless that runs.
func (v *view) gitBadges(stack string) []span {
	switch status := gitsource.Records().Get(v.s, stack).GetStatus(); {
	case status.GetState() == skepv1.GitStatus_DEPLOYING:
		return []span{badge(Changing, "Deploying")}
	case status.GetState() == skepv1.GitStatus_WAITING, status.GetBlockedBy() != "":
		return []span{badge(Changing, "Commit waiting")}
	case status.GetState() == skepv1.GitStatus_HELD:
		return []span{badge(Warning, "Commit held")}
	case status.GetError() != "":
		return []span{badge(Warning, "Commit failed")}
	}
	return nil
}

// commitButtons returns the action for a commit that has failed or is held, if a stack has one. place is that of
// span.as.
func (v *view) commitButtons(stack, place string) toolbar {
	switch status := gitsource.Records().Get(v.s, stack).GetStatus(); {
	case status.GetState() == skepv1.GitStatus_HELD:
		return toolbar{v.button("accept", "stack", stack).as("Accept", place)}
	case status.GetError() == "" || status.GetState() == skepv1.GitStatus_DEPLOYING:
		return nil
	case lifecycle.NodeRanOutOfMemory(status.GetError()): // the commit is not to blame
	case deployments.BrokenText(deployments.SummaryOf(v.s, stack, status.GetSummaryId())) != "":
		if advice := rollback.Advise(v.s, rollback.Request{Stack: stack}); advice.Revision != 0 { // trying the commit again would not help
			form := []string{"stack", stack, "revision", strconv.FormatUint(advice.Revision, 10)}
			if advice.Secrets {
				form = append(form, secretsField, "on")
			}
			return toolbar{v.button("stackback", form...).as("Roll back", cmp.Or(place, "commit"))}
		}
	}
	return toolbar{v.button("sync", "stack", stack).as("Retry", place)}
}

// gitButtons returns the actions of a stack that follows a branch, and nil for any other.
func (v *view) gitButtons(stack string) toolbar {
	r := gitsource.Records().Get(v.s, stack)
	if r == nil {
		return nil
	}
	list := v.commitButtons(stack, "")
	if len(list) == 0 || r.GetStatus().GetState() == skepv1.GitStatus_HELD { // a newer commit may fix that one
		list = append(toolbar{v.button("sync", "stack", stack)}, list...)
	}
	return list
}

// checkNotice says that a requested check of a stack's branch has not been completed.
func (v *view) checkNotice(stack string) []notice {
	r := gitsource.Records().Get(v.s, stack)
	if !gitsource.Requested(r) || r.GetPaused() || gitsource.JobError(v.s, r) != "" {
		return nil
	}
	return []notice{{State: Changing, Title: "Checking the branch", Lines: []cell{{text("A deployment appears here when it starts.")}}}}
}

// deploymentButtons returns the link to the deployment that a problem is about, and the action for its commit.
func (v *view) deploymentButtons(p *skepv1.Problem) (list toolbar) {
	if len(p.GetNames()) != 1 {
		return nil
	}
	stack, id := p.GetNames()[0], ""
	switch p.GetCode() {
	case problemcode.GitCommitFailed, problemcode.GitCommitHeld, problemcode.GitCommitOverdue:
		stack = strings.TrimPrefix(stack, model.GitJobPrefix)
		id, list = gitsource.Records().Get(v.s, stack).GetStatus().GetSummaryId(), v.commitButtons(stack, "problem")
	case problemcode.DeploymentFailed:
		all := v.summaries(stack)
		if at := slices.IndexFunc(all, func(d *skepv1.DeploymentSummary) bool { return d.GetDeploymentId() != "" }); at >= 0 {
			id = all[at].GetId()
		}
	}
	if id == "" || deployments.SummaryOf(v.s, stack, id) == nil {
		return list
	}
	return append(toolbar{linkButton("View deployment", deploymentAddress(stack, id))}, list...)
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
