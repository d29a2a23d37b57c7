// Package accesscmd implements the commands for access to the swarm and to registries: user, sso, login, whoami, ui,
// audit and registry. Private keys are generated here and never sent; authorization is left to the daemon.
package accesscmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	return []*cobra.Command{
		auditCommand(a),
		loginCommand(a),
		registryCommand(a),
		ssoCommand(a),
		uiCommand(a),
		userCommand(a),
		whoamiCommand(a),
	}
}
