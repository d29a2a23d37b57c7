package health

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// leftServiceProblems reports the services that a commit has removed from the files, and that still run its old code.
func leftServiceProblems(e *evaluation) []*skepv1.Problem {
	return e.leftServices(Type{problemcode.GitServiceLeft, Impaired, OfServices}, true,
		"a commit has removed %s from the files, but the old version still runs")
}

// leftServiceNotes names the other services of git stacks that are not in the files.
func leftServiceNotes(e *evaluation) []*skepv1.Problem {
	return e.leftServices(Type{Code: problemcode.GitOtherService, Kind: OfServices}, false, "its files do not have %s")
}

func (e *evaluation) leftServices(t Type, areProblems bool, format string) (list []*skepv1.Problem) {
	for _, r := range e.gitRecords {
		var names []string
		for _, l := range gitsource.Left(e.State, r) {
			if service := e.State.Service(l.GetId()); (l.GetWasRemoved() && keepsRunning(service.GetSpec())) == areProblems {
				names = append(names, model.NameOf(service))
			}
		}
		if len(names) == 0 {
			continue
		}
		stack, what := r.GetSource().GetStack(), subject("service", names)
		command := "skep rm --service " + strings.Join(names, " ")
		list = append(list, &skepv1.Problem{
			Code: t.Code, Severity: t.Severity, Kind: t.Kind, Names: names, Stack: stack, Command: command,
			Text: fmt.Sprintf("stack %s: %s. Run `%s`, or `skep git dismiss %[1]s` if that is intended", stack, fmt.Sprintf(format, what), command),
		})
	}
	return list
}

// readGitRecords returns the git connections of the stacks whose services the evaluation has read.
func (e *evaluation) readGitRecords() (list []*skepv1.GitRecord) {
	for _, stack := range e.stacks {
		if r := gitsource.Records().Get(e.State, stack); r != nil {
			list = append(list, r)
		}
	}
	return list
}

// keepsRunning reports whether a service runs its code without a user's command.
func keepsRunning(spec *api.ServiceSpec) bool {
	policy, _ := autoscale.Of(spec)
	isStopped := spec.GetReplicated() != nil && model.Replicas(spec) == 0 && !policy.OnDemand()
	return workload.Scheduled(spec) || !workload.RunsToCompletion(spec) && !isStopped
}
