package planfmt

import (
	"fmt"
	"strings"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// DrainAction describes what a drain does with the tasks of one service, and why that needs --force, if it does.
func DrainAction(m skepclient.NodeMove) (action, blocker string) {
	switch {
	case m.Job:
		return "wait until the job ends", ""
	case m.Global:
		return "stop last (global)", ""
	case m.Pinned != "":
		return "cannot move", m.Pinned
	case m.Wait > 0:
		return "cannot move", fmt.Sprintf("%s would have nowhere to go: %s%s", phrase.Plural(m.Wait, "task"), m.Why, volumeHint(m))
	case m.Blocked != "":
		return "cannot move", m.Blocked
	case m.Data:
		return "move with its data, which is copied while it runs; it stops for the last changes", ""
	case m.Volumes:
		return "move without data", "its local volumes would stay behind, and its tasks would start with empty ones"
	case m.Disposable:
		return "move without data (" + volumespec.StayLabel + "=false), " + order(m), ""
	}
	return "move, " + order(m), ""
}

// order describes how the tasks of a service are replaced.
func order(m skepclient.NodeMove) string {
	switch {
	case m.StartFirst:
		return "starting the new task first"
	case m.Outage:
		return "with a short outage: no other task serves meanwhile"
	}
	return "stopping the old task first"
}

// volumeHint says how the volumes of tasks that have nowhere to go can leave the node.
func volumeHint(m skepclient.NodeMove) (hint string) {
	if len(m.Anchors) > 0 {
		hint = "; move its data first with `skep volume move " + strings.Join(m.Anchors, "` and `skep volume move ") + "`"
	}
	if m.Volumes {
		hint += "; with the label " + volumespec.MoveDataLabel + "=true, its volumes would move"
	}
	return hint
}
