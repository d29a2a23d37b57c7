package health

import (
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// Problems take the texts of tasks from the functions of this file, which apply Input.OmitOutput, and name
// the services that held the memory of a node.

func (e *evaluation) errorOf(t *api.Task) string { return e.textOf(t, t.GetStatus().GetErr()) }

func (e *evaluation) messageOf(t *api.Task) string { return e.textOf(t, t.GetStatus().GetMessage()) }

func (e *evaluation) endOf(t *api.Task) string { return e.textOf(t, model.EndOf(t)) }

func (e *evaluation) textOf(t *api.Task, text string) string {
	r := reason.OfTask(t)
	own := reason.WithoutOutput(text, r.Output)
	output := strings.TrimPrefix(text, own)
	if r.Has(reason.NodeOutOfMemory) {
		own += timeline.HeldBy(e.State, r.MemoryHolders)
	}
	if e.OmitOutput {
		return own
	}
	return own + output
}
