package ui

import (
	"strings"

	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
)

// This file shows the stored variables with which the next deployment would undo a rollback.

// restoreButton opens the dialog of a stack's variables, with some that go back to their previous values.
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
	names := rollback.UndoneVariables(v.s, stack)
	if len(names) == 0 || len(gitsource.FailedVariablesOf(v.s, stack).Names) > 0 {
		return nil
	}
	return []notice{{State: Warning, Title: "A stored value was rolled back", Lines: []cell{{
		text("Services run with the previous value of "), code(strings.Join(names, ", ")),
		text(". The next deployment would apply the stored one again."),
	}}}}
}
