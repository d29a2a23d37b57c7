package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/problemcode"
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
			p.Text = "stack " + stack + " cannot read its branch: " + status.GetFetchError()
		case status.GetError() != "":
			p.Code, p.Text = problemcode.GitCommitFailed, "stack "+stack+": "+gitsource.Failure(status)
			if e.OmitOutput { // the error may quote a build or any task
				p.Text = "stack " + stack + ": commit " + gitsource.ShortID(status.GetAttempted()) + " failed"
				if status.GetState() != skepv1.GitStatus_FAILED {
					p.Text += ", and is tried again"
				}
			}
			if running := gitsource.Describe(e.State, r).GetRunning(); running != "" {
				p.Text += ". The stack runs " + running
			}
		default:
			continue
		}
		list = append(list, p)
	}
	return list
}

// gitNotes names the stacks that ignore their branch for now.
func gitNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, r := range gitsource.Records().List(e.State, "") {
		if stack := r.GetSource().GetStack(); r.GetPaused() {
			notes = append(notes, &skepv1.Problem{
				Code: problemcode.GitPaused, Kind: OfSwarm, Text: "stack " + stack + " does not follow its branch: it is paused",
				Command: "skep git resume " + stack,
			})
		}
	}
	return notes
}
