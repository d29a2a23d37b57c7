package swarmcmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// systemCommand has the same name as docker's, since ssh:// hosts run `docker system dial-stdio`. Where docker is not
// installed, a link named docker that points to skep works instead.
func systemCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "system",
		Short: "Connect clients to the API",
		Long:  `Connect other programs to a daemon's API.`,
		Example: `  # What the docker client runs on the server of an ssh:// host
  skep system dial-stdio`,
	}
	c.AddCommand(&cobra.Command{
		Use:   "dial-stdio",
		Short: "Connect standard input and output to the API",
		Long: `Connect standard input and output to the API of a daemon, until either side closes the connection.

This is equivalent to docker system dial-stdio, which the docker client runs over SSH on an ssh://
host. On servers without the docker client, create a link named docker that points to skep, in a
directory on the PATH of SSH users.`,
		Example: `  # What the docker client runs on the server of an ssh:// host
  skep system dial-stdio

  # Support remote docker clients on a host without docker
  sudo ln -s /usr/bin/skep /usr/local/bin/docker`,
		Args:        cmdutil.Args(0, 0),
		Annotations: map[string]string{cmdutil.HandlesSignals: "yes"},
		RunE: func(c *cobra.Command, _ []string) error {
			a.NoWatchdog = true
			d, err := a.Connect()
			if err != nil {
				return err
			}
			if err := sshconn.Serve(c.Context(), a.In, cmdutil.Raw(a.Out), d.Dialer()); err != nil {
				return cmdutil.Unreachable(d, err)
			}
			return nil
		},
	})
	return c
}
