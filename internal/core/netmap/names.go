package netmap

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/lifecycle"
)

// shortID is the length of the container ID prefix that is the default hostname.
const shortID = 12

// ownNames returns the names that a task's container advertises to its peers: its short ID and its
// hostname. Members of a clustered application that runs as one service discover each other by them.
func ownNames(t *api.Task, stored *api.Node) []string {
	var out []string
	if id := t.GetStatus().GetContainer().GetContainerId(); len(id) >= shortID {
		out = append(out, id[:shortID])
	}
	d := stored.GetDescription()
	node := lifecycle.TemplateNode{ID: t.GetNodeId(), Hostname: d.GetHostname()}
	node.Platform.Architecture, node.Platform.OS = d.GetPlatform().GetArchitecture(), d.GetPlatform().GetOs()
	// A task whose hostname template cannot be expanded does not start, so the name is never queried.
	if name, err := lifecycle.Hostname(t, node); err == nil && name != "" {
		out = append(out, name)
	}
	return out
}
