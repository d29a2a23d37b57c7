package cmdutil

import (
	"path/filepath"
	"strings"

	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// The defaults of `skep dev --dir` and `--name`.
const (
	DevDir  = "/var/lib/skep-dev"
	DevName = "dev"
)

// DevExec returns the prefix, with a final space, that runs a command in the network of the selected daemon if that is
// a node of `skep dev`; otherwise "". The host has no route to such a node, and would send its packets to the gateway.
func (a *App) DevExec() string {
	e, err := a.resolveHost()
	socket, local := strings.CutPrefix(e.Host, "unix://") // DIR/NAME/NODE/skep.sock
	node := filepath.Dir(socket)
	swarm := filepath.Dir(node)
	if err != nil || !local || !localfile.Exists(filepath.Join(swarm, "swarm.json")) {
		return ""
	}
	command := "skep dev exec "
	if name := filepath.Base(swarm); name != DevName {
		command += "--name " + name + " "
	}
	if dir := filepath.Dir(swarm); dir != DevDir {
		command += "--dir " + dir + " "
	}
	return command + filepath.Base(node) + " "
}
