package cmdutil

import (
	"strings"

	"github.com/skep-dev/skep/internal/platform/devdir"
)

// DevExec returns the prefix, with a final space, that runs a command in the network of the selected daemon if that is
// a node of `skep dev`; otherwise "". The host has no route to such a node, and would send its packets to the gateway.
func (a *App) DevExec() string {
	e, err := a.resolveHost()
	socket, local := strings.CutPrefix(e.Host, "unix://")
	if err != nil || !local {
		return ""
	}
	return devdir.Exec(socket)
}
