// Package swarmcmd implements the commands that inspect and maintain the swarm as a whole: status, events, top, name,
// nodes, drain, rebalance, token, notify, backup, ca, lock, unlock and system. The commands keep no state between runs.
package swarmcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	return []*cobra.Command{
		backupCommand(a),
		caCommand(a),
		diskCommand(a),
		drainCommand(a),
		eventsCommand(a),
		lockCommand(a),
		nameCommand(a),
		nodesCommand(a),
		notifyCommand(a),
		rebalanceCommand(a),
		statusCommand(a),
		systemCommand(a),
		tokenCommand(a),
		topCommand(a),
		unlockCommand(a),
	}
}
