package health

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/variables"
)

// gitProblems reports the stacks that do not get the newest commit of their branch. The problems belong to the jobs, so
// that they do not mark the services of the stack as degraded.
func gitProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, r := range gitsource.Records().List(e.State, "") {
		stack, status := r.GetSource().GetStack(), r.GetStatus()
		p := &skepv1.Problem{
			Code: problemcode.GitUnreachable, Severity: Soon, Kind: OfServices, Names: []string{gitsource.JobName(stack)},
			Command: "skep git ls " + stack,
		}
		switch jobError := gitsource.JobError(e.State, r); {
		case r.GetPaused():
			continue
		case jobError != "":
			p.Text = "stack " + stack + " does not follow its branch: " + jobError
		case status.GetFetchError() != "":
			p.Text = "stack " + stack + " cannot read its branch: " + gitsource.PublicStatus(status).GetFetchError()
		case status.GetState() == skepv1.GitStatus_HELD:
			p.Code, p.Text = problemcode.GitCommitHeld, e.commitText(r)+". "+gitsource.AcceptAdvice(stack, status)
		case e.isCommitWithinGrace(status):
			continue
		case status.GetState() == skepv1.GitStatus_WAITING:
			p.Code, p.Text = problemcode.GitCommitOverdue, e.commitText(r)
		case gitsource.IsCanceled(e.State, r) && deployments.RunningJob(e.State, stack) == "":
			continue
		case status.GetError() != "":
			p.Code, p.Text = problemcode.GitCommitFailed, e.commitText(r)
			if gitsource.IsCanceled(e.State, r) {
				p.Headline = "a job of a canceled deployment still runs"
			}
			if d := deployments.SummaryOf(e.State, stack, status.GetSummaryId()); d != nil {
				p.Command = "skep deployments " + stack + " " + deployments.ShortID(d)
			}
		default:
			continue
		}
		list = append(list, p)
	}
	return list
}

// variableProblems reports the stacks whose next commit would be deployed with variables that have failed.
func variableProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, r := range e.gitRecords {
		stack := r.GetSource().GetStack()
		failed := gitsource.FailedVariablesOf(e.State, stack)
		if len(failed.Names) == 0 {
			continue
		}
		p := &skepv1.Problem{
			Code: problemcode.GitVariablesFailed, Severity: Soon, Kind: OfServices, Names: []string{gitsource.JobName(stack)}, Stack: stack,
			DeploymentId: failed.Apply.GetId(), Since: failed.Apply.GetEnded(), Command: "skep env ls " + stack,
		}
		outcome, doubt := "failed", "with which no deployment has succeeded"
		if failed.Apply.GetState() == deployments.Deployed {
			outcome, doubt = "was rolled back", "which the rollback has not restored"
		}
		p.Text = fmt.Sprintf("stack %s: applying the variables %s: the next commit would use the stored %s of %s, %s. Apply a correction",
			stack, outcome, pick(len(failed.Names), "value", "values"), FewOf(failed.Names), doubt)
		if len(failed.Restorable) > 0 {
			p.Command = "skep env rollback " + stack + " " + strings.Join(failed.Restorable, " ")
			p.Text += orRun(p.GetCommand())
		}
		list = append(list, p)
	}
	return list
}

// isCommitWithinGrace reports whether a commit waits, but not yet for long enough to be a problem.
func (e *evaluation) isCommitWithinGrace(status *skepv1.GitStatus) bool {
	return status.GetState() == skepv1.GitStatus_WAITING && !e.lasted(status.GetChangedAt().AsTime(), gitsource.WaitingGrace)
}

// commitText says why the last commit of a stack does not run, and what does.
func (e *evaluation) commitText(r *skepv1.GitRecord) string {
	text := gitsource.Failure(gitsource.CurrentStatus(e.State, r))
	if e.OmitOutput && r.GetStatus().GetState() != skepv1.GitStatus_HELD { // the error may quote a build or any task
		text = gitsource.Verdict(r.GetStatus())
	}
	if e.RevealsAdvice {
		variables.Reveal(e.State, r.GetSource().GetStack(), &text)
	}
	if running := gitsource.Describe(e.State, r).GetRunning(); running != "" {
		text += ". The stack runs " + running
	}
	return "stack " + r.GetSource().GetStack() + ": " + text
}

// gitNotes names the stacks that are paused, whose commit waits, or whose commit was deployed with warnings.
func gitNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, r := range gitsource.Records().List(e.State, "") {
		stack, status := r.GetSource().GetStack(), r.GetStatus()
		note := &skepv1.Problem{Code: problemcode.GitCommitWaiting, Kind: OfSwarm, Subject: "stack " + stack, Command: "skep git ls " + stack}
		switch {
		case r.GetPaused():
			note.Code, note.Command = problemcode.GitPaused, "skep git resume "+stack
			note.Text = "stack " + stack + " does not follow its branch: it is paused"
			if gitsource.IsRemoved(e.State, r) {
				note.Text += ", and has no services. Resuming deploys it, and `skep git rm " + stack + "` disconnects it"
			}
		case status.GetBlockedBy() != "":
			note.Text = "stack " + stack + ": " + gitsource.Blocked(stack, status)
		case e.isCommitWithinGrace(status):
			note.Text = e.commitText(r)
		case status.GetState() == skepv1.GitStatus_DEPLOYED && len(gitsource.Warnings(status)) > 0:
			note.Code, note.Text = problemcode.GitWarnings, e.commitWarningsText(r)
		default:
			continue
		}
		notes = append(notes, note)
	}
	return notes
}

// gitJobNotes names the stacks whose job runs on a node that their team may not use.
func gitJobNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, t := range teams.MisplacedGitJobs(e.State) {
		job := t.GetServiceAnnotations().GetName()
		stack := strings.TrimPrefix(job, model.GitJobPrefix)
		if gitsource.Records().Resource(e.State, stack) == nil { // it is outside the scope
			continue
		}
		team := teams.Of(e.State.Whole()).NodeTeam(job).GetName()
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.GitJobMisplaced, Kind: OfSwarm, Subject: "stack " + stack, Command: "skep team show " + team,
			Text: fmt.Sprintf("stack %s: its job %s has the stack's credentials and variables on node %s, which team %s may not use. "+
				"It moves as soon as a node of the team can run it: that must be available, have the program skep-git, and meet "+
				"any constraint that you have given the job",
				stack, job, model.NodeName(e.State.Whole().Node(t.GetNodeId())), team),
		})
	}
	return notes
}

// commitWarningsText quotes the most serious warning of the deployed commit, which must have one.
func (e *evaluation) commitWarningsText(r *skepv1.GitRecord) string {
	stack, list := r.GetSource().GetStack(), gitsource.Warnings(r.GetStatus())
	count := "a warning"
	if len(list) > 1 {
		count = fmt.Sprintf("%d warnings", len(list))
	}
	text := fmt.Sprintf("stack %s: commit %s was deployed with %s", stack, gitsource.ShortID(r.GetStatus().GetDeployed()), count)
	if !e.OmitOutput { // a warning may quote a task
		text += ": " + list[0].Message()
	}
	if e.RevealsAdvice {
		variables.Reveal(e.State, stack, &text)
	}
	if list[0].NeedsConsent() && !r.GetHold() {
		text += ". " + gitsource.HoldAdvice(stack)
	}
	return text
}
