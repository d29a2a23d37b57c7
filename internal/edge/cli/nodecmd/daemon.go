package nodecmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/conffile"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
)

// printValidated reports that a configuration is valid and prints its settings, as a configuration file for `skep daemon`.
func printValidated(a *cmdutil.App, d *daemonconfig.Daemon) error {
	if len(d.Unused) > 0 {
		// a write error cannot be reported
		_, _ = fmt.Fprintf(a.Err, "Docker's settings without effect here:\n  %s\n", strings.Join(d.Unused, "\n  "))
	}
	if a.JSON {
		return a.PrintJSON(conffile.Values(d.Settings()))
	}
	_, _ = fmt.Fprintln(a.Err, "configuration OK")
	data, err := conffile.Write(d.Settings())
	if err != nil {
		return err
	}
	_, err = cmdutil.Raw(a.Out).Write(data)
	return err
}

func daemonCommand(a *cmdutil.App) *cobra.Command {
	var validate bool
	c := &cobra.Command{
		Use:   "daemon",
		Short: "Run a node in the foreground",
		Long: `Run a node in the foreground, under a service manager or in a container. On a regular host, skep up
does more of the setup. The node is ready when it logs "daemon is ready" and its API responds to
/_ping.

Every flag can also be set in the configuration file, ` + daemonconfig.DefaultConfig + ` or that of --config, under
its own name. Flags take precedence. With --validate, the command only validates the file and the
flags and prints the resulting settings. This does not require root. The exit code is 1 if they are
invalid.

SIGTERM and SIGINT stop the daemon. Its tasks keep running, and the next daemon with the same
directories takes them over. With --stop-tasks, or on SIGUSR1, the daemon stops its tasks first.
On SIGHUP it reloads the configuration file and the certificates of tcp hosts, and logs which
settings were applied and which require a restart. If the file is invalid, nothing changes.

Anyone who can use the API has root access to the machine. So a tcp host needs --tlscert, --tlskey
and --tlscacert, and its clients need a certificate from that CA. --api-role limits what a
certificate may do.

Several daemons can share a machine if each has its own directories and hosts, and its own network
namespace or swarm port.`,
		Example: `  # Serve the API at a unix socket
  skep daemon

  # Check the configuration file
  skep daemon --validate

  # Show how Skep interprets a Docker configuration file
  skep daemon --validate --config /etc/docker/daemon.json

  # Serve the API to other machines as well, with read-only access for most certificates
  skep daemon -H unix:///run/skep/skep.sock -H tcp://0.0.0.0:2376 \
    --tlscert server.pem --tlskey server-key.pem --tlscacert ca.pem \
    --api-role cn=alice:admin --api-role '*:viewer'`,
		Args:        cmdutil.Args(0, 0),
		Annotations: map[string]string{cmdutil.HandlesSignals: "yes"},
		RunE: func(c *cobra.Command, _ []string) error {
			given := daemonconfig.ArgsFromFlags(c.Flags())
			d, err := daemonconfig.Load(given, a.Validate)
			if err != nil {
				return err
			}
			d.Reload = func() (daemonconfig.Daemon, error) { return daemonconfig.Load(given, a.Validate) }
			if validate {
				return printValidated(a, &d)
			}
			return a.Daemon(c.Context(), d)
		},
	}
	c.Flags().AddFlagSet(new(daemonconfig.Daemon).FlagSet())
	c.Flags().BoolVar(&validate, "validate", false, "validate the configuration and exit")
	return c
}
