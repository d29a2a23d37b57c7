package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// formerSecrets returns the former values of secrets that a spec uses.
func (e *evaluation) formerSecrets(spec *api.ServiceSpec) (list []*api.Secret) {
	for _, r := range spec.GetTask().GetContainer().GetSecrets() {
		if history.RotatedAway(e.State, r) {
			list = append(list, e.State.Secret(r.GetSecretId()))
		}
	}
	return list
}

// rotationAdvice returns the next step for a failed update that has given a secret a new value, "" for other updates.
func (e *evaluation) rotationAdvice(v *service) string {
	for _, former := range e.formerSecrets(v.record.GetPreviousSpec()) {
		name := secretspec.FormerValueOf(former)
		isSame := func(r *api.SecretReference) bool { return r.GetSecretName() == name }
		if !slices.ContainsFunc(v.record.GetSpec().GetTask().GetContainer().GetSecrets(), isSame) {
			continue
		}
		step, deploy := variables.RestoreAdvice(e.State, former), "deploy again"
		if stack := stackname.FromLabel(v.record.GetSpec().GetAnnotations()); gitsource.Records().Resource(e.State, stack) != nil {
			deploy = "run `skep env apply " + stack + "`" // the newest commit may not be the one that works
		}
		if step == "" {
			step = deploy + ": its variable has the earlier value"
		} else if variables.Fills(e.State, former) {
			step += ", and " + deploy
		}
		return "if the new value of secret " + name + " is the cause, " + step
	}
	return ""
}

// secretProblems reports the services that have a secret's former value, which the next deployment would replace: they
// were rolled back, or not deployed with the new one.
func secretProblems(e *evaluation) []*skepv1.Problem {
	isFormer := func(s *api.Secret) bool { return secretspec.FormerValueOf(s) != "" }
	if !slices.ContainsFunc(slices.Collect(e.State.Secrets()), isFormer) {
		return nil
	}
	var stale Groups
	formers := map[string]*api.Secret{} // one for each group
	for _, v := range e.services {
		spec := e.State.Service(v.GetId()).GetSpec()                      // v.record has the spec with which a run in progress began
		if workload.RunsToCompletion(spec) && !workload.Scheduled(spec) { // it does not start again with that value
			continue
		}
		for _, former := range e.formerSecrets(spec) {
			if variables.RestoreAdvice(e.State, former) != "" {
				// Services have separate secrets for one variable, and running its command twice would undo it.
				key := cmp.Or(variables.RestoreCommand(e.State, former), former.GetId())
				formers[key] = cmp.Or(formers[key], former)
				stale.Add(key, v.GetName(), time.Time{})
			}
		}
	}
	return stale.Problems(Type{problemcode.SecretRotationUndone, Soon, OfServices}, func(key string, names []string) *skepv1.Problem {
		former := formers[key]
		return &skepv1.Problem{
			Text: fmt.Sprintf("%s: a previous value of secret %s is in use, and the next deployment applies the current one. To prevent that, %s",
				subject("service", names), secretspec.FormerValueOf(former), variables.RestoreAdvice(e.State, former)),
			Command: variables.RestoreCommand(e.State, former),
		}
	})
}

// undoneVariableNotes names the stored variables with which the next deployment would undo a rollback, unless a problem
// does.
func undoneVariableNotes(e *evaluation) (notes []*skepv1.Problem) {
	isReported := map[string]bool{} // by stack
	var stacks []string
	for _, v := range e.services {
		stack := stackname.FromLabel(v.record.GetSpec().GetAnnotations())
		isReported[stack] = isReported[stack] || len(e.formerSecrets(v.record.GetSpec())) > 0
		if stack != "" && rollout.Returns(v.rollout) {
			stacks = append(stacks, stack)
		}
	}
	for _, stack := range slices.Compact(slices.Sorted(slices.Values(stacks))) {
		names := rollback.UndoneVariables(e.State, stack)
		if len(names) == 0 || isReported[stack] || len(gitsource.FailedVariablesOf(e.State, stack).Names) > 0 {
			continue
		}
		command := variables.RollbackCommand(stack, names)
		notes = append(notes, &skepv1.Problem{
			Code: problemcode.VariableRolledBack, Kind: OfSwarm, Subject: "stack " + stack, Stack: stack, Command: command,
			Text: fmt.Sprintf("stack %s runs with the previous value of %s, and the next deployment applies the stored one again. "+
				"To prevent that, run `%s`", stack, FewOf(names), command),
		})
	}
	return notes
}
