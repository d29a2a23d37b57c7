// Package servicecmd implements the commands that deploy, inspect and change services and stacks. The commands keep no
// state between runs. Deploying and waiting for services are left to edge/deploy.
package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	return []*cobra.Command{
		cpCommand(a),
		deployCommand(a),
		execCommand(a),
		forwardCommand(a),
		explainCommand(a),
		deploymentsCommand(a),
		historyCommand(a),
		loadCommand(a),
		logsCommand(a),
		lsCommand(a),
		pauseCommand(a),
		pinCommand(a),
		promoteCommand(a),
		psCommand(a),
		resumeCommand(a),
		rmCommand(a),
		rollbackCommand(a),
		runCommand(a),
		runsCommand(a),
		scaleCommand(a),
		secretCommand(a),
		volumeCommand(a),
	}
}
