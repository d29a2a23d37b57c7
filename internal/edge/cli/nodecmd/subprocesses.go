package nodecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// WireGuardCommand is the command by which the daemon starts userspace WireGuard.
const WireGuardCommand = "wireguard"

func wireGuardCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:                WireGuardCommand,
		Short:              "Run the device of an encrypted network (the daemon starts it)",
		Hidden:             true,
		DisableFlagParsing: true,
		Annotations:        map[string]string{cmdutil.HandlesSignals: "yes"},
		RunE:               func(c *cobra.Command, given []string) error { return a.WireGuard(c.Context(), given) },
	}
}

func readComposeCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:    compose.SandboxCommand + " NAME",
		Short:  "Parse a compose file for the web UI (the daemon starts it)",
		Hidden: true,
		Args:   cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return compose.ServeSandbox(c.Context(), given[0], cmdutil.Raw(a.Out))
		},
	}
}
