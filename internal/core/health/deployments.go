package health

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
)

// deploymentProblems reports the deployments that the leader ran and that failed.
func deploymentProblems(e *evaluation) []*skepv1.Problem {
	var failed Groups
	for _, d := range deployments.All(e.State) {
		if d.Error != "" {
			failed.Add(d.Stack, d.Stack, d.Ended)
		}
	}
	return failed.Problems(Type{"deployment-failed", Impaired, OfSwarm}, func(stack string, _ []string) *skepv1.Problem {
		d := deployments.Of(e.State, stack)
		cause, _, _ := strings.Cut(d.Error, "\n")
		text := fmt.Sprintf("the deployment of stack %s failed: %s", stack, cause)
		if len(d.Remaining) > 0 {
			text += "; not deployed: " + FewOf(d.Remaining)
		}
		return &skepv1.Problem{Text: text + ". Deploy the stack again, or roll it back", Command: "skep deploy --name " + stack}
	})
}

// deploymentNotes names the deployments that the leader is running, which may have no client.
func deploymentNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, d := range deployments.All(e.State) {
		if d.Error != "" || len(d.Remaining) == 0 || len(notes) == maxGroups {
			continue
		}
		text := fmt.Sprintf("stack %s is being deployed; not deployed yet: %s", d.Stack, FewOf(d.Remaining))
		if d.Waiting != "" {
			text += "; " + d.Waiting
		}
		notes = append(notes, &skepv1.Problem{Code: "deployment-running", Kind: OfSwarm, Text: text, Since: stamp(d.Started)})
	}
	return notes
}
