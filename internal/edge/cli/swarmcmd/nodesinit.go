package swarmcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/provision"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

const setupHelp = `

The SSH user must be root, or have sudo. --from is the URL of a release, which the server downloads, or a
directory on this machine, from which the package is uploaded. If a firewall of the server drops the swarm's
traffic, the command asks before it adds rules. Flags after -- are passed to skep up on the server.

After a failure, repeat the command: it skips what is done.`

// setupUnfinished is shown after an interrupt.
const setupUnfinished = "the server may be partly set up: repeat the command, which skips what is done"

// serverSetup is what `skep nodes init` and `skep nodes add` have in common.
type serverSetup struct {
	address, from string
	// openFirewall is the user's answer, if firewallDecided is set.
	openFirewall, firewallDecided bool
	upArgs                        []string
	host                          provision.Host
}

// bind adds the arguments and flags to a command.
func (s *serverSetup) bind(c *cobra.Command) {
	c.Flags().StringVar(&s.from, "from", "", "URL or local directory of the release to install (default: SKEP_RELEASE)")
	c.Flags().BoolVar(&s.openFirewall, "open-firewall", false, "add rules to the server's firewall without asking; if false, never add any")
	c.Args = func(c *cobra.Command, given []string) error {
		if one := len(given) == 1 || c.ArgsLenAtDash() == 1; !one || !strings.HasPrefix(given[0], sshconn.Scheme) {
			return fmt.Errorf("name one server, beginning with ssh://: usage: %s", c.UseLine())
		}
		s.address, s.upArgs, s.firewallDecided = given[0], given[1:], c.Flags().Changed("open-firewall")
		return nil
	}
}

// logIn opens a shell on a server, which the caller closes.
func logIn(ctx context.Context, a *cmdutil.App, address string) (provision.Host, error) {
	server, err := a.SSHServer(address)
	if err != nil {
		return provision.Host{}, err
	}
	shell, err := server.Shell(ctx)
	return provision.Host{Shell: shell, Out: progressOut(a)}, err
}

// progressOut returns where the progress of a long command goes, also with --json.
func progressOut(a *cmdutil.App) io.Writer {
	if a.JSON {
		return a.Err
	}
	return a.Out
}

func inSwarm(info swarm.Info) bool {
	return info.LocalNodeState != "" && info.LocalNodeState != swarm.LocalNodeStateInactive
}

// start installs a version, checks the server and starts its node. To a member, it only applies the user's flags.
func (s *serverSetup) start(ctx context.Context, a *cmdutil.App, version, token string, args ...string) (swarm.Info, error) {
	info, err := s.host.Membership(ctx)
	if err != nil {
		return info, err
	}
	if inSwarm(info) {
		a.Infof("the server is already in a swarm")
		if len(s.upArgs) > 0 { // it applies them, or says why it cannot
			err = s.host.Up(ctx, "", s.upArgs)
		}
		if err == nil && s.openFirewall {
			err = s.host.Shell.Run(ctx, "skep net allow", s.host.Out)
		}
		return info, err
	}
	if err := s.host.Install(ctx, cmp.Or(s.from, a.Getenv("SKEP_RELEASE")), version); err != nil {
		return info, err
	}
	blocked, err := s.host.Check(ctx)
	if err == nil && blocked && !s.firewallDecided {
		err = s.askFirewall(a)
	}
	if err != nil {
		return info, err
	}
	if s.firewallDecided {
		args = append(args, fmt.Sprintf("--open-firewall=%t", s.openFirewall))
	}
	if err := s.host.Up(ctx, token, append(args, s.upArgs...)); err != nil {
		return info, err
	}
	return s.host.Membership(ctx)
}

func (s *serverSetup) askFirewall(a *cmdutil.App) (err error) {
	if a.Interactive() {
		s.openFirewall, err = a.Ask("Add rules for containers and the other nodes to the server's firewall?")
	}
	s.firewallDecided = true
	if err == nil && !s.openFirewall {
		return errors.New("the server's firewall would drop the swarm's traffic, so no node was started: repeat the command with " +
			"--open-firewall, or with --open-firewall=false if you add the rules yourself")
	}
	return err
}

// finish prints the result.
func (s *serverSetup) finish(a *cmdutil.App, info swarm.Info, text string) error {
	if a.JSON {
		return a.PrintJSON(map[string]any{
			"host": s.address, "node_id": info.NodeID, "node_addr": info.NodeAddr, "manager": info.ControlAvailable,
		})
	}
	a.Infof("%s", text)
	return nil
}

func nodesInitCommand(a *cmdutil.App) *cobra.Command {
	var s serverSetup
	c := &cobra.Command{
		Use:   "init ssh://USER@SERVER [-- FLAG…]",
		Short: "Install Skep on a server, and create a swarm there",
		Long:  `Install Skep on a server over SSH, check the server, and make it the first manager of a new swarm.` + setupHelp,
		Example: `  skep nodes init ssh://root@server1 --from https://example.com/skep

  # Upload the package from a directory, and choose the address
  skep nodes init ssh://admin@server1 --from dist -- --advertise-addr 10.0.0.5`,
		RunE: func(c *cobra.Command, _ []string) (err error) {
			s.host, err = logIn(c.Context(), a, s.address)
			if err != nil {
				return err
			}
			defer s.host.Shell.Close()
			info, err := s.start(c.Context(), a, "", "")
			if err != nil {
				return cmdutil.IfInterrupted(c.Context(), err, setupUnfinished)
			}
			if !info.ControlAvailable {
				return fmt.Errorf("%s is not a working manager: see `skep -H %[1]s status`", s.address)
			}
			return s.finish(a, info, "\nTo use the swarm from this machine: export SKEP_HOST="+s.address)
		},
	}
	s.bind(c)
	return c
}
