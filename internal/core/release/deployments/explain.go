package deployments

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// Explain returns the text of the error with which a client reports a deployment that has not succeeded.
func Explain(d *skepv1.DeploymentSummary) string {
	text := cmp.Or(d.GetError(), "the deployment has ended as "+StateText(d))
	if broken := BrokenText(d); broken != "" {
		text = broken + ". Cause: " + text
	}
	return strings.TrimSpace(text + "\n" + RollbackText(d))
}

// RunbookText returns a runbook as lines for a terminal, or "" for nil. Only the commands are indented.
func RunbookText(w *skepv1.Runbook) string {
	if w == nil {
		return ""
	}
	lines := append([]string{w.GetText()}, w.GetNotes()...)
	for i, step := range w.GetSteps() {
		lines = append(lines, fmt.Sprintf("%d. %s", i+1, step.GetTitle()))
		for _, command := range step.GetCommands() {
			lines = append(lines, "     "+command)
		}
	}
	return strings.Join(lines, "\n")
}
