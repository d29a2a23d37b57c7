package ui

import (
	"slices"

	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file shows the stored variables that are saved but not applied.

// unappliedNotice names those of a stack, with the way to apply them. It leaves out those that have already failed,
// for which the page advises the previous value.
func (v *view) unappliedNotice(stack string) []notice {
	names := stackvariables.Unapplied(v.s, stack)
	if len(names) == 0 || slices.ContainsFunc(v.summaries(stack), deployments.IsOpen) {
		return nil
	}
	failed := append(rollback.UndoneVariables(v.s, stack), gitsource.FailedVariablesOf(v.s, stack).Names...)
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(failed, name) })
	if len(names) == 0 {
		return nil
	}
	n := notice{State: Warning, Title: "Variables are saved, but not applied"}
	if v.needs(variablesRoute) == "" {
		n.Lines = []cell{{text("The services do not have the last change of "), code(phrase.Few(names)), text(".")}}
	}
	r := gitsource.Records().Get(v.s, stack)
	switch commit, obstacles := commitToApply(v.s, r); {
	case r == nil:
		n.Lines = append(n.Lines, prose(capitalized(redeployAdvice(stack))+"."))
		n.Toolbar = toolbar{v.button("deploy", "name", stack).as("Deploy a file", "unapplied").styled(normal)}
	case commit != "":
		n.Lines = append(n.Lines, cell{text("Apply them to the running commit, or leave them to the next one.")})
		n.Toolbar = toolbar{v.button("variables", "stack", stack).as("Apply the variables", "unapplied")}
	default:
		n.Lines = append(n.Lines, cell{text("The next commit that is deployed applies them.")})
		for _, why := range obstacles {
			n.Lines = append(n.Lines, prose(capitalized(why)+"."))
		}
	}
	return []notice{n}
}

// redeployAdvice says how to apply the variables of a stack that follows no branch.
func redeployAdvice(stack string) string {
	return "to apply them, deploy the compose file again, which the swarm does not store: select Deploy a file on the stack's page " +
		"and drop it there, or repeat your `skep deploy --name " + stack + "` in its directory"
}

// unappliedNotes names them in a dialog, which is only for users who may read them. more follows as a sentence.
func unappliedNotes(s *store.Snapshot, stack, more string) []cell {
	names := unappliedOf(s, stack)
	if len(names) == 0 {
		return nil
	}
	return []cell{append(cell{strong("Saved, but not applied: "), code(phrase.Few(names)), text(". ")}, prose(more)...)}
}

// unappliedOf returns their names for a stack that a form names, and so may be outside the user's scope.
func unappliedOf(s *store.Snapshot, stack string) []string {
	for range s.ServicesOfStack(stack) {
		return stackvariables.Unapplied(s, stack)
	}
	return nil
}
