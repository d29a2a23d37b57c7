//go:build linux && !client

package cli

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/devcmd"
	"github.com/skep-dev/skep/internal/edge/cli/nodecmd"
)

// clientOnly is set in the program that cannot run a node.
const clientOnly = false

// nodeCommands returns the commands that run or manage a node on this host.
func nodeCommands(a *cmdutil.App) []*cobra.Command {
	return append(nodecmd.Commands(a), devcmd.Command(a))
}
