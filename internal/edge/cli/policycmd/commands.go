// Package policycmd implements the commands that restrict what services may do: team, policy, allow, disallow,
// defaults, limit and trust. The swarm stores and enforces the rules; only `skep policy test` evaluates them locally.
package policycmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// Commands returns the commands of this package.
func Commands(a *cmdutil.App) []*cobra.Command {
	return []*cobra.Command{
		allowCommand(a),
		defaultsCommand(a),
		disallowCommand(a),
		limitCommand(a),
		policyCommand(a),
		teamCommand(a),
		trustCommand(a),
	}
}
