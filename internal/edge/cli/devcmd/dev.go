// Package devcmd implements `skep dev`, which runs a multi-node swarm on one host. It forms the swarm; the nodes, their
// network namespaces and their state on disk are left to package devnet.
package devcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/devdir"
	"github.com/skep-dev/skep/internal/platform/devnet"
)

// devOptions are the flags that all dev commands share.
type devOptions struct {
	name, dir string
}

// Command returns `skep dev`.
func Command(a *cmdutil.App) *cobra.Command {
	o := &devOptions{}
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a multi-node swarm on this host for development and tests",
		Long: `Run a swarm of several nodes on this machine. It needs root.

Every node is a full daemon in its own network namespace, with its own address, containerd and
directories. Managers are named m1, m2, …, and workers w1, w2, …. The nodes reach each other and
nothing else.

The files of a node are in DIR/NAME/NODE: its data directory data, its socket skep.sock, its log
daemon.log.`,
		Example: `  # Three managers and two workers
  skep dev up --managers 3 --workers 2
  docker -H unix:///var/lib/skep-dev/dev/m1/skep.sock node ls

  # See what happens when a manager fails
  skep dev kill m1
  skep dev start m1

  # Remove everything
  skep dev down`,
	}
	c.PersistentFlags().StringVar(&o.name, "name", devdir.DefaultName, "name of the dev swarm")
	c.PersistentFlags().StringVar(&o.dir, "dir", devdir.DefaultDir,
		"directory of all dev swarms; keep it short, because the paths of sockets begin with it")
	c.AddCommand(devUp(a, o), devLs(a, o), devExec(a, o), devKill(a, o), devStart(a, o), devCut(a, o), devHeal(a, o), devDown(a, o))
	return c
}

func devConfig(a *cmdutil.App, o *devOptions) devnet.Config {
	var env []string
	for _, e := range a.Environ() {
		if !strings.HasPrefix(e, "DOCKER_") && !strings.HasPrefix(e, "SKEP_") {
			env = append(env, e)
		}
	}
	return devnet.Config{Dir: o.dir, Binary: a.Executable, Env: env}
}

func devUp(a *cmdutil.App, o *devOptions) *cobra.Command {
	var managers, workers int
	var encrypt bool
	var timeout time.Duration
	var daemonArgs []string
	c := &cobra.Command{
		Use:   "up",
		Short: "Start a dev swarm",
		Long: `Start a dev swarm and print the socket of each node. If that fails, the nodes that were started stay, so that
you can look at them; skep dev down removes them.`,
		Example: `  skep dev up --managers 3 --workers 2
  skep dev up --name second --daemon-arg=--debug`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cmdutil.RequireRoot("a swarm of network namespaces"); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), timeout)
			defer cancel()
			cfg := devConfig(a, o)
			cfg.DaemonArgs = daemonArgs
			s, err := devnet.Up(ctx, cfg, o.name, managers, workers, func(ctx context.Context, s *devnet.Swarm) error {
				return formSwarm(ctx, s, encrypt)
			})
			if err != nil {
				if _, known := devnet.Open(cfg, o.name); known == nil && c.Context().Err() == nil {
					return cmdutil.Hint(err, fmt.Sprintf("the nodes that were started are left, so that you can look at them; "+
						"`skep dev down%s` removes them", swarmFlags(c)))
				}
				return err
			}
			if err := printNodes(a, s.Nodes); err != nil {
				return err
			}
			a.Infof("\nThis host has no route to these addresses. Use them only inside a node: skep dev exec%s %s COMMAND",
				swarmFlags(c), s.Nodes[0].Name)
			a.Infof("\nNext: docker -H unix://%s node ls\n     skep -H unix://%s status\n     skep dev kill%s %s",
				s.Nodes[0].Socket, s.Nodes[0].Socket, swarmFlags(c), s.Nodes[len(s.Nodes)-1].Name)
			return nil
		},
	}
	c.Flags().IntVar(&managers, "managers", 1, "number of managers")
	c.Flags().IntVar(&workers, "workers", 2, "number of workers")
	c.Flags().BoolVar(&encrypt, "encrypt-all", false, "encrypt every overlay network of the swarm")
	c.Flags().DurationVar(&timeout, "timeout", 3*time.Minute, "give up after this time")
	c.Flags().StringArrayVar(&daemonArgs, "daemon-arg", nil, "argument for the daemon of every node, e.g. --daemon-arg=--debug (repeatable)")
	return c
}

// swarmFlags returns the given flags that select the swarm, each after a space.
func swarmFlags(c *cobra.Command) (text string) {
	for _, name := range []string{"name", "dir"} {
		if f := c.Flag(name); f.Changed {
			text += " --" + name + " " + f.Value.String()
		}
	}
	return text
}

// formSwarm builds a swarm from started nodes: the first initializes it, the other managers join one at a time, and the
// workers join concurrently.
func formSwarm(ctx context.Context, s *devnet.Swarm, encrypt bool) error {
	first := s.Nodes[0]
	c, err := cmdutil.Dial(cmdutil.Endpoint{Host: "unix://" + first.Socket})
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // only idle connections
	spec := cmdutil.SwarmSpec(encrypt)
	if s.Name != devdir.DefaultName && model.CheckSwarmName(s.Name) == nil {
		spec.Labels = map[string]string{model.SwarmNameLabel: s.Name}
		maps.Copy(spec.Labels, cmdutil.SwarmSpec(encrypt).Labels)
	}
	if _, err := c.SwarmInit(ctx, client.SwarmInitOptions{
		Spec:       spec,
		ListenAddr: first.Addr + ":2377", AdvertiseAddr: first.Addr, Availability: swarm.NodeAvailabilityActive,
		DefaultAddrPool: []netip.Prefix{}, SubnetSize: 24,
	}); err != nil {
		return fmt.Errorf("create the swarm on %s: %w", first.Name, err)
	}
	tokens, err := c.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return fmt.Errorf("read join tokens: %w", err)
	}
	join := func(n devnet.Node, token string) error {
		c, err := cmdutil.Dial(cmdutil.Endpoint{Host: "unix://" + n.Socket})
		if err != nil {
			return err
		}
		defer c.Close() //nolint:errcheck // only idle connections
		if _, err := c.SwarmJoin(ctx, client.SwarmJoinOptions{
			ListenAddr: n.Addr + ":2377", AdvertiseAddr: n.Addr, RemoteAddrs: []string{first.Addr + ":2377"},
			JoinToken: token, Availability: swarm.NodeAvailabilityActive,
		}); err != nil {
			return fmt.Errorf("join %s: %w; its log is %s", n.Name, err, n.Log())
		}
		return nil
	}
	var wait sync.WaitGroup
	errs := make([]error, len(s.Nodes))
	for i, n := range s.Nodes[1:] {
		if n.Role == "manager" {
			if err := join(n, tokens.Swarm.JoinTokens.Manager); err != nil {
				return err
			}
			continue
		}
		wait.Go(func() { errs[i] = join(n, tokens.Swarm.JoinTokens.Worker) })
	}
	wait.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return cmdutil.AwaitReady(ctx, c, len(s.Nodes))
}

func printNodes(a *cmdutil.App, nodes []devnet.Node) error {
	if a.JSON {
		if nodes == nil {
			nodes = []devnet.Node{}
		}
		return a.PrintJSON(nodes)
	}
	var rows [][]string
	for _, n := range nodes {
		pid := "-"
		if n.PID > 0 {
			pid = strconv.Itoa(n.PID)
		}
		rows = append(rows, []string{n.Name, n.Role, n.State, n.Addr, pid, "unix://" + n.Socket})
	}
	return a.Table([]string{"NODE", "ROLE", "STATE", "ADDRESS", "PID", "SOCKET"}, rows)
}

func devLs(a *cmdutil.App, o *devOptions) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the nodes of a dev swarm",
		Long: `List the nodes of a dev swarm with their addresses, process ids and sockets. If there is no dev swarm of
the default name, the command lists the names of the others.`,
		Example: `  skep dev ls
  skep --json dev ls | jq -r '.[].socket'`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			cfg := devConfig(a, o)
			s, err := devnet.Open(cfg, o.name)
			if err == nil {
				return printNodes(a, s.Nodes)
			}
			names, listErr := devnet.Names(cfg)
			if c.Flags().Changed("name") || listErr != nil || len(names) > 0 && a.JSON {
				return errors.Join(err, listErr)
			}
			if a.JSON {
				return printNodes(a, nil)
			}
			if len(names) == 0 {
				a.Infof("no dev swarms: start one with `skep dev up`")
				return nil
			}
			a.Infof("dev swarms: %s (choose one with --name)", strings.Join(names, ", "))
			return nil
		},
	}
}

// onNode builds a command that acts on one node.
func onNode(a *cmdutil.App, o *devOptions, help cobra.Command, run func(ctx context.Context, s *devnet.Swarm,
	n devnet.Node) error,
) *cobra.Command {
	return &cobra.Command{
		Use:     help.Use,
		Short:   help.Short,
		Long:    help.Long,
		Example: help.Example,
		Args:    cmdutil.Args(1, 1),
		ValidArgsFunction: func(_ *cobra.Command, given []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			if s, err := devnet.Open(devConfig(a, o), o.name); err == nil && len(given) == 0 {
				for _, n := range s.Nodes {
					names = append(names, n.Name)
				}
			}
			slices.Sort(names)
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(c *cobra.Command, given []string) error {
			if err := cmdutil.RequireRoot("a swarm of network namespaces"); err != nil {
				return err
			}
			s, err := devnet.Open(devConfig(a, o), o.name)
			if err != nil {
				return err
			}
			n, err := s.Node(given[0])
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), 2*time.Minute)
			defer cancel()
			return run(ctx, s, n)
		},
	}
}

func devExec(a *cmdutil.App, o *devOptions) *cobra.Command {
	c := onNode(a, o, cobra.Command{
		Use:   "exec NODE [--] CMD [ARG…]",
		Short: "Run a command in the network namespace of a node",
		Long: `Run a command in the network namespace of a node, with DOCKER_HOST set to the socket of the node. Flags
after the name of the node belong to the command.`,
		Example: `  skep dev exec m1 -- skep ls
  skep dev exec w1 ping -c 1 10.211.1.2`,
	}, nil)
	c.Args = cmdutil.Args(2, -1)
	c.RunE = func(_ *cobra.Command, given []string) error {
		if err := cmdutil.RequireRoot("entering a network namespace"); err != nil {
			return err
		}
		s, err := devnet.Open(devConfig(a, o), o.name)
		if err != nil {
			return err
		}
		n, err := s.Node(given[0])
		if err != nil {
			return err
		}
		command := given[1:]
		if command[0] == "--" {
			command = command[1:]
		}
		if len(command) == 0 {
			return errors.New("name a command to run")
		}
		return s.Exec(n, command, a.Environ())
	}
	// What follows the node belongs to the command.
	c.Flags().SetInterspersed(false)
	return c
}

func devKill(a *cmdutil.App, o *devOptions) *cobra.Command {
	var everything bool
	c := onNode(a, o, cobra.Command{
		Use:   "kill NODE",
		Short: "Kill the daemon of a node",
		Long: `Kill the daemon of a node with SIGKILL. Its containers keep running. With --containers, everything on the
node is killed, as when a machine loses power. That also unmounts everything in the node's directory,
including a disk that you have mounted on its data directory: mount it again before you start the node.`,
		Example: `  skep dev kill w1
  skep dev kill w1 --containers`,
	}, func(ctx context.Context, s *devnet.Swarm, n devnet.Node) error {
		return s.Kill(ctx, n.Name, everything)
	})
	c.Flags().BoolVar(&everything, "containers", false, "kill everything on the node, as when a machine loses power")
	return c
}

func devStart(a *cmdutil.App, o *devOptions) *cobra.Command {
	var daemonArgs []string
	c := onNode(a, o, cobra.Command{
		Use:     "start NODE",
		Short:   "Restart the daemon of a killed node",
		Long:    `Start the daemon of a node that skep dev kill killed, with the same flags, address and data.`,
		Example: `  skep dev start w1`,
	}, func(ctx context.Context, s *devnet.Swarm, n devnet.Node) error {
		return s.Start(ctx, n.Name, daemonArgs...)
	})
	c.Flags().StringArrayVar(&daemonArgs, "daemon-arg", nil, "additional daemon argument, for this start only (repeatable)")
	return c
}

func devCut(a *cmdutil.App, o *devOptions) *cobra.Command {
	var from string
	c := onNode(a, o, cobra.Command{
		Use:   "cut NODE",
		Short: "Disconnect a node from the others",
		Long: `Disconnect a node from the others, as if its network cable was pulled. With --from, only the connection to
one other node is cut.`,
		Example: `  skep dev cut w2
  skep dev cut w2 --from m1`,
	}, func(_ context.Context, s *devnet.Swarm, n devnet.Node) error {
		if from == "" {
			return s.Cut(n)
		}
		other, err := s.Node(from)
		if err != nil {
			return err
		}
		return s.Partition(n, other)
	})
	c.Flags().StringVar(&from, "from", "", "disconnect it from this node only")
	return c
}

func devHeal(a *cmdutil.App, o *devOptions) *cobra.Command {
	return onNode(a, o, cobra.Command{
		Use:     "heal NODE",
		Short:   "Reconnect a node to the others",
		Long:    `Connect a node to the others again: undo every skep dev cut of it.`,
		Example: `  skep dev heal w2`,
	}, func(_ context.Context, s *devnet.Swarm, n devnet.Node) error {
		return s.Heal(n)
	})
}

func devDown(a *cmdutil.App, o *devOptions) *cobra.Command {
	return &cobra.Command{
		Use:   "down",
		Short: "Remove a dev swarm",
		Long: `Remove a dev swarm completely: its processes, containers, network namespaces and data. This also works
after a failed skep dev up.`,
		Example: `  skep dev down
  skep dev down --name second`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cmdutil.RequireRoot("a swarm of network namespaces"); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context(), 2*time.Minute)
			defer cancel()
			return devnet.Down(ctx, devConfig(a, o), o.name)
		},
	}
}
