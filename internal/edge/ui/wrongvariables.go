package ui

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the stored variables with which the next deployment would undo a rollback.

// rolledBackVariables returns the variables of a stack whose last change a rollback has taken from a service.
func rolledBackVariables(s *store.Snapshot, stack string) (names []string) {
	stored := stackvariables.Of(s, stack)
	if len(stored.GetPrevious()) == 0 {
		return nil
	}
	for service := range s.ServicesOfStack(stack) {
		list := history.Of(s, service.GetId())
		if len(list) < 2 || !list[0].AsStack().IsRollback {
			continue
		}
		left, running := list[1].Spec.GetTask().GetContainer(), service.GetSpec().GetTask().GetContainer()
		for _, r := range running.GetSecrets() {
			if former := s.Secret(r.GetSecretId()); former != nil && history.RotatedAway(s, r) {
				names = append(names, variables.ToRestore(s, former)...)
			}
		}
		for name, previous := range variables.PreviousValues(stored) {
			if hasReturnedTo(left, running, name, stored.GetValues()[name], previous) {
				names = append(names, name)
			}
		}
	}
	return sortedSet(names)
}

// hasReturnedTo reports whether a container's environment or command has a previous value in place of a value. A
// common value, such as "true", counts only under the name of its variable.
func hasReturnedTo(left, running *api.ContainerSpec, name, value, previous string) bool {
	isCommon := len(value) < 4 || value == "true" || value == "false"
	was := slices.Concat(left.GetEnv(), left.GetCommand(), left.GetArgs())
	is := slices.Concat(running.GetEnv(), running.GetCommand(), running.GetArgs())
	return slices.ContainsFunc(was, func(setting string) bool {
		at := strings.LastIndex(setting, value)
		isOfVariable := at >= 0 && (!isCommon || setting == name+"="+value)
		return isOfVariable && !slices.Contains(is, setting) && slices.Contains(is, setting[:at]+previous+setting[at+len(value):])
	})
}

// restoreButton opens the dialog of a stack's variables, with some that return to their previous values.
func (v *view) restoreButton(stack string, names []string) span {
	label := "Roll " + strings.Join(names, ", ") + " back to the previous value"
	if len(names) > 1 {
		label += "s"
	}
	b := v.button("variables", "stack", stack, "restore", strings.Join(names, " "))
	b.Button.ID = "do-restore-variables-" + stack
	return b.as(label, "")
}

// variablesNotice explains that button, unless a problem does.
func (v *view) variablesNotice(stack string) []notice {
	names := rolledBackVariables(v.s, stack)
	if len(names) == 0 || len(gitsource.FailedVariablesOf(v.s, stack).Names) > 0 {
		return nil
	}
	return []notice{{State: Warning, Title: "A stored value was rolled back", Lines: []cell{{
		text("Services run with the previous value of "), code(strings.Join(names, ", ")),
		text(". The next deployment would apply the stored one again."),
	}}}}
}
