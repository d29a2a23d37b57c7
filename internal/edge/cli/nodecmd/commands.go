// Package nodecmd implements the commands that manage the node on this host: up, down, restart, daemon, check and
// recover. `skep up` records the installation in the data root, where the other commands find it. The daemon itself is
// supplied by cmdutil.Env. The client-only program does not contain this package.
package nodecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	return []*cobra.Command{
		checkCommand(a),
		daemonCommand(a),
		downCommand(a),
		readComposeCommand(a),
		recoverCommand(a),
		restartCommand(a),
		upCommand(a),
		wireGuardCommand(a),
	}
}
