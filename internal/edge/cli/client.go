//go:build !linux || client

package cli

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// clientOnly is set in the program that cannot run a node.
const clientOnly = true

// nodeCommands returns placeholders for the commands that run or manage a node on this host.
func nodeCommands(*cmdutil.App) []*cobra.Command { return needLinux() }
