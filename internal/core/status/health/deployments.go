package health

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// deploymentProblems reports the deployments that the leader ran and that failed.
func deploymentProblems(e *evaluation) []*skepv1.Problem {
	var failed Groups
	for _, d := range deployments.All(e.State) {
		if d.Error != "" {
			failed.Add(d.Stack, d.Stack, d.Ended)
		}
	}
	return failed.Problems(Type{problemcode.DeploymentFailed, Impaired, OfSwarm}, func(stack string, _ []string) *skepv1.Problem {
		d := deployments.Of(e.State, stack)
		text := "the deployment of stack " + stack + " failed"
		if title := deployments.Title(e.lastSubmitted(stack)); title != "" {
			text = "stack " + stack + ": the deployment of " + title + " failed"
		}
		if !e.OmitOutput { // the error may quote any task
			cause, _, _ := strings.Cut(d.Error, "\n")
			text += ": " + cause
		}
		if len(d.Remaining) > 0 {
			text += "; not deployed: " + FewOf(d.Remaining)
		}
		if title := deployments.Title(deployments.LastSuccess(e.State, stack)); title != "" {
			text += ". The last successful deployment was " + title
		}
		text += ". Deploy the stack again"
		if d.NodeOutOfMemory {
			text += " once the node has free memory"
		} else if e.lastSubmitted(stack).GetRevision() != 0 {
			text += orRun(rollback.Advise(e.State, rollback.Request{Stack: stack}).Command())
		}
		return &skepv1.Problem{Text: text, Command: "skep deploy --name " + stack}
	})
}

// mixedStackProblems reports the stacks of whose last deployment only some services were rolled back.
func mixedStackProblems(e *evaluation) (list []*skepv1.Problem) {
	seen := map[string]bool{"": true}
	for _, v := range e.services {
		if !rollout.IsRollback(v.rollout) {
			continue
		}
		stack := stackname.FromLabel(v.record.GetSpec().GetAnnotations())
		if seen[stack] {
			continue
		}
		seen[stack] = true
		if rolledBack, updated := history.Mixed(e.State, stack); len(updated) > 0 {
			list = append(list, &skepv1.Problem{
				Code: problemcode.StackMixedVersions, Severity: Impaired, Kind: OfSwarm, Names: []string{stack}, Command: "skep history " + stack,
				Text: fmt.Sprintf("stack %s runs two releases: its last deployment was rolled back in %s, but not in %s. Deploy a fix, or "+
					"run `skep rollback %[1]s`. With the label `skep.rollback: stack` on a service, the whole stack follows its rollback",
					stack, FewOf(rolledBack), FewOf(updated)),
			})
		}
	}
	return list
}

// deploymentNotes names the deployments that the leader is running, which may have no client.
func deploymentNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, d := range deployments.All(e.State) {
		if d.Error != "" || len(d.Remaining) == 0 {
			continue
		}
		text := fmt.Sprintf("stack %s is being deployed; not deployed yet: %s", d.Stack, FewOf(d.Remaining))
		if d.Waiting != "" {
			text += "; " + d.Waiting
		}
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.DeploymentRunning, Kind: OfSwarm, Subject: "stack " + d.Stack, Text: text, Since: stamp(d.Started),
		})
	}
	return notes
}
