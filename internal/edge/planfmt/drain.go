package planfmt

import (
	"fmt"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
)

// DrainAction describes what a drain does with the tasks of one service, and why that needs --force, if it does.
func DrainAction(m skepclient.NodeMove) (action, blocker string) {
	var hint string
	if m.Volumes && m.Why != "" {
		hint = "; with the label " + model.MoveDataLabel + "=true, its volumes would move"
	}
	switch {
	case m.Job:
		return "wait until the job ends", ""
	case m.Global:
		return "stop last (global)", ""
	case m.Wait > 0:
		return "cannot move", fmt.Sprintf("%s would have nowhere to go: %s%s", Plural(m.Wait, "task"), m.Why, hint)
	case m.Blocked != "":
		return "cannot move", m.Blocked
	case m.Data:
		return "move with its data, which is copied while it runs; it stops for the last changes", ""
	case m.Volumes:
		return "move without data", "its local volumes would stay behind, and its tasks would start with empty ones"
	case m.StartFirst:
		return "move, starting the new task first", ""
	case m.Outage:
		return "move, with a short outage: no other task serves meanwhile", ""
	}
	return "move, stopping the old task first", ""
}
