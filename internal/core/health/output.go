package health

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

// Problems take the texts of tasks from the functions of this file, which apply Input.OmitOutput.

func (e *evaluation) errorOf(t *api.Task) string { return e.textOf(t, t.GetStatus().GetErr()) }

func (e *evaluation) messageOf(t *api.Task) string { return e.textOf(t, t.GetStatus().GetMessage()) }

func (e *evaluation) endOf(t *api.Task) string { return e.textOf(t, model.EndOf(t)) }

func (e *evaluation) textOf(t *api.Task, text string) string {
	if e.OmitOutput {
		return reason.WithoutOutput(text, reason.OfTask(t).Output)
	}
	return text
}
