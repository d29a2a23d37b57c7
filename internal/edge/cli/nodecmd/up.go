package nodecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/platform/process"
)

// installation is what `skep up` leaves in DataRoot/up.json for `skep down`.
type installation struct {
	DataRoot     string   `json:"data_root"`
	ExecRoot     string   `json:"exec_root"`
	Host         string   `json:"host"`
	CgroupParent string   `json:"cgroup_parent"`
	Unit         string   `json:"unit,omitempty"` // the systemd unit; empty for a background process
	Args         []string `json:"args"`
}

func recordFile(dataRoot string) string { return filepath.Join(dataRoot, "up.json") }

func (i installation) pidFile() string { return filepath.Join(i.ExecRoot, "skep.pid") }

func (i installation) logFile() string { return filepath.Join(i.DataRoot, "skep.log") }

func (i installation) socket() string { return strings.TrimPrefix(i.Host, "unix://") }

func (i installation) equal(o installation) bool {
	return i.Unit == o.Unit && slices.Equal(i.Args, o.Args)
}

func (i installation) client() (*client.Client, error) {
	return cmdutil.Dial(cmdutil.Endpoint{Host: i.Host})
}

type upOptions struct {
	daemon  daemonconfig.Daemon
	join    string
	noSwarm bool
	// encrypt is the value of netspec.EncryptLabel that --encrypt-all asks for; empty without that flag.
	encrypt string
	// internet is set for a swarm that spans the Internet.
	internet bool
	// dataPort is the UDP port of a new swarm's overlay networks, zero for the usual one.
	dataPort uint32
	unit     string
	timeout  time.Duration

	// token is the value of --join, or what that read from standard input.
	token        string
	openFirewall bool
	line         commandLine
}

func upCommand(a *cmdutil.App) *cobra.Command {
	var o upOptions
	var encryptAll bool
	c := &cobra.Command{
		Use:   "up [--join TOKEN ADDR…]",
		Short: "Start a node on this host, and create or join a swarm",
		Long: `Start a node on this host and wait until it is ready. The node initializes a new swarm, or joins one
with --join. The command also creates the docker context "skep", which points at the node.

Where systemd runs, the node is a systemd unit that starts at boot. The unit manages only the
daemon: containers keep running when it restarts. Elsewhere the node is a background process. Its
log is skep.log in the data directory; at 32 MB it is moved to skep.log.1.

The command takes every flag of skep daemon, and the daemon reads its configuration file. If the
node is already running in a swarm, the command applies only --open-firewall, --encrypt-all and --internet.
To change its other flags, run skep down and then skep up again.

Without --advertise-addr, a new swarm uses this host's private network, or else the address of the
default route; with --internet, it prefers the default route. A node that joins uses the address from which
it reaches the manager.

When a second node joins and one of the two has a public address, the swarm tests the path and then
encrypts all overlay networks with WireGuard, without restarting any task. --encrypt-all=false on the first
node prevents that.

The command changes this host's firewall only with --open-firewall. A manager whose own firewall
blocks TCP port 2377 joins as a worker, and becomes a manager after skep net allow.`,
		Example: `  # Create a swarm with this host as its first manager
  skep up

  # Create a swarm at an address of your choice
  skep up --advertise-addr 10.0.0.5

  # Join a swarm; skep token prints this command with the token and the address
  skep up --join SWMTKN-1-… 10.0.0.5

  # Open this host's firewall, and keep the token out of the process list
  skep up --open-firewall --join - 10.0.0.5 < token.txt`,
		Args: func(c *cobra.Command, given []string) error {
			if c.Flags().Changed("encrypt-all") {
				o.encrypt = netspec.EncryptNone
			}
			if encryptAll {
				o.encrypt = netspec.EncryptAll
			}
			switch {
			case o.join != "" && len(given) == 0:
				return errors.New("--join needs the address of a manager: skep up --join TOKEN ADDR")
			case o.encrypt != "" && (o.join != "" || o.noSwarm):
				return errors.New("--encrypt-all is for a swarm's first node: a node that joins a swarm uses the setting of that swarm")
			case o.encrypt == netspec.EncryptNone && o.internet:
				return errors.New("--internet encrypts every overlay network: leave out --encrypt-all=false")
			case o.internet && (o.join != "" || o.noSwarm):
				return errors.New("--internet is for a swarm's first node: a node that joins a swarm uses the setting of that swarm")
			case o.dataPort != 0 && (o.join != "" || o.noSwarm):
				return errors.New("--data-path-port is for a new swarm: a node that joins a swarm uses the port of that swarm")
			case o.join == "" && len(given) > 0:
				return fmt.Errorf("wrong number of arguments: usage: %s", c.UseLine())
			}
			return nil
		},
		RunE: func(c *cobra.Command, given []string) error {
			if err := cmdutil.RequireRoot("a node"); err != nil {
				return err
			}
			o.token, o.line = o.join, commandLine{flags: c.Flags(), sudo: a.Getenv("SUDO_USER") != ""}
			if o.join == fromStdin {
				var err error
				o.token, err = readToken(a.In)
				if err != nil {
					return err
				}
			}
			ctx, cancel := context.WithTimeout(c.Context(), o.timeout)
			defer cancel()
			return up(ctx, a, o, daemonconfig.ArgsFromFlags(c.Flags()), given)
		},
	}
	c.Flags().AddFlagSet(new(daemonconfig.Daemon).FlagSet())
	c.Flags().StringVar(&o.join, "join", "",
		"join an existing swarm with this join token instead of creating one; - reads it from standard input")
	c.Flags().BoolVar(&o.openFirewall, openFirewallFlag, false,
		"allow container and swarm traffic through this host's firewalls, as skep net allow does")
	c.Flags().BoolVar(&o.noSwarm, "no-swarm", false, "do not create or join a swarm; run docker swarm init or join later")
	c.Flags().BoolVar(&encryptAll, "encrypt-all", false,
		"encrypt every overlay network, also between private addresses; with =false, not even between public ones")
	c.Flags().BoolVar(&o.internet, "internet", false,
		"let nodes join from behind NAT and from other providers, and encrypt every overlay network with WireGuard")
	c.Flags().Uint32Var(&o.dataPort, "data-path-port", 0, "UDP port of the new swarm's overlay networks, from 1024 to 49151 (default 4789)")
	c.Flags().StringVar(&o.unit, "unit", packagedUnit, "name of the systemd unit")
	c.Flags().DurationVar(&o.timeout, "timeout", 2*time.Minute, "give up after this time")
	return c
}

func up(ctx context.Context, a *cmdutil.App, o upOptions, given, managers []string) error {
	d, err := daemonconfig.Load(given, a.Validate)
	if err != nil {
		return err
	}
	o.daemon = d
	i := slices.IndexFunc(d.Hosts, func(h string) bool { return strings.HasPrefix(h, "unix://") })
	if i < 0 {
		return errors.New("the node needs a unix socket as well: add -H unix:///PATH")
	}
	want := installation{
		DataRoot: d.DataRoot, ExecRoot: d.ExecRoot, Host: d.Hosts[i], CgroupParent: d.CgroupParent, Args: append([]string{"daemon"}, given...),
	}
	if systemdRuns() {
		want.Unit = o.unit
	}
	o.daemon.AdvertiseAddr, err = advertiseAddr(a, o)
	if err != nil {
		return err
	}
	if o.join != "" && !o.noSwarm && !hasSwarmState(want.DataRoot) {
		if err := checkManagerPort(ctx, managers[0]); err != nil {
			return err
		}
	}
	unlock, err := lockDataRoot(ctx, a, want.DataRoot)
	if err != nil {
		return err
	}
	defer unlock()
	if err := stopForNewFlags(ctx, a, want); err != nil {
		return err
	}
	if process.Ping(ctx, want.socket()) != nil {
		if err := checkPorts(a, o, systemPorts()); err != nil {
			return err
		}
	}
	if err := launch(ctx, a, want); err != nil {
		return err
	}
	c, err := want.client()
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // only idle connections
	if o.openFirewall {
		if err := openFirewall(ctx, a, c); err != nil {
			return err
		}
	}
	if !o.noSwarm {
		if err := initOrJoin(ctx, a, c, o, managers); err != nil {
			return err
		}
	}
	if err := applyEncryptAll(ctx, c, o.encrypt); err != nil {
		return err
	}
	if o.internet {
		if err := ensureInternet(ctx, a, c); err != nil {
			return err
		}
	}
	if err := a.WriteContext(want.Host); err != nil {
		return err
	}
	warnOfFirewall(ctx, a, o)
	return printSummary(ctx, a, c, want)
}

// stopForNewFlags stops a daemon that runs with other flags and is in no swarm, as after a failed join. Its containers
// keep running, so the directories and the cgroup must stay the same.
func stopForNewFlags(ctx context.Context, a *cmdutil.App, want installation) error {
	have, err := readInstalled(want.DataRoot)
	samePlace := err == nil && have.Unit == want.Unit && have.ExecRoot == want.ExecRoot && have.CgroupParent == want.CgroupParent
	if !samePlace || have.equal(want) || !have.runsWithoutSwarm(ctx) {
		return nil
	}
	a.Infof("restarting the daemon with the new flags")
	if have.Unit != "" {
		if err := systemctl(ctx, "stop", have.Unit); err != nil {
			return err
		}
		return removeFile(dropInPath(have.Unit))
	}
	p, err := have.process()
	if err != nil {
		return err
	}
	return p.Stop(ctx, stopGrace)
}

// runsWithoutSwarm reports whether the daemon runs and is in no swarm.
func (i installation) runsWithoutSwarm(ctx context.Context) bool {
	c, err := i.client()
	if err != nil {
		return false
	}
	defer c.Close() //nolint:errcheck // only idle connections
	info, err := c.Info(ctx, client.InfoOptions{})
	return err == nil && info.Info.Swarm.LocalNodeState == swarm.LocalNodeStateInactive
}

// launch starts the daemon unless it runs, and waits until it is ready.
func launch(ctx context.Context, a *cmdutil.App, want installation) error {
	for _, dir := range []string{want.DataRoot, want.ExecRoot, filepath.Dir(want.socket())} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return fmt.Errorf("make directory: %w", err)
		}
	}
	if process.Ping(ctx, want.socket()) == nil {
		have, err := readInstalled(want.DataRoot)
		if errors.Is(err, os.ErrNotExist) && want.Unit != "" && systemctl(ctx, "is-active", "--quiet", want.Unit) == nil {
			// systemctl started it, with the packaged unit.
			have = want
			have.Args = want.Args[:1]
			err = have.record()
		}
		switch {
		case err != nil:
			return fmt.Errorf("another daemon, which `skep up` did not start, answers at %s: stop it first, or choose another -H, "+
				"--data-root and --exec-root", want.Host)
		case !have.equal(want):
			return errors.New("the node runs with other flags: to change them, run `skep down` and then `skep up` again")
		}
		a.Infof("the node is already running")
		return nil
	}
	if err := want.record(); err != nil {
		return err
	}
	if want.Unit != "" {
		a.Infof("starting the systemd unit %s", want.Unit)
		return startUnit(ctx, a, want)
	}
	a.Infof("starting the node in the background; its log is %s", want.logFile())
	return startProcess(ctx, a, want)
}

func (i installation) record() error {
	data, err := json.MarshalIndent(i, "", "  ")
	if err != nil {
		return fmt.Errorf("record the installation: %w", err)
	}
	if _, err := localfile.Write(recordFile(i.DataRoot), 0o600, false, bytes.NewReader(append(data, '\n'))); err != nil {
		return fmt.Errorf("record the installation: %w", err)
	}
	return nil
}

func readInstalled(dataRoot string) (installation, error) {
	var i installation
	data, err := os.ReadFile(recordFile(dataRoot))
	if err != nil {
		return i, fmt.Errorf("read the installation: %w", err)
	}
	if err := json.Unmarshal(data, &i); err != nil {
		return i, fmt.Errorf("read the installation: %w", err)
	}
	here, err := os.Stat(dataRoot)
	if recorded, gone := os.Stat(i.DataRoot); err == nil && (gone != nil || !os.SameFile(here, recorded)) { // it was moved or copied
		i.DataRoot, err = filepath.Abs(dataRoot)
		i.Args = append(i.Args, "--data-root", i.DataRoot)
	}
	return i, err
}

func startProcess(ctx context.Context, a *cmdutil.App, want installation) error {
	if p, err := process.ReadPIDFile(want.pidFile()); err == nil {
		return awaitPing(ctx, want, p.Alive) // it is starting
	}
	if err := os.Remove(want.socket()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove old socket: %w", err)
	}
	p, err := process.Start(process.Command{
		Path: a.Executable, Args: append(slices.Clip(want.Args), "--"+daemonconfig.BoundLogFlag), Env: a.Environ(), Dir: "/", Log: want.logFile(),
	})
	if err != nil {
		return err
	}
	if err := p.WritePIDFile(want.pidFile()); err != nil {
		return err
	}
	if err := awaitPing(ctx, want, p.Alive); err != nil {
		return fmt.Errorf("%w\nthe last lines of %s:\n%s", err, want.logFile(), strings.TrimSpace(process.Tail(want.logFile(), 2000)))
	}
	return nil
}

// awaitPing waits until the API responds; alive reports whether the daemon is still running.
func awaitPing(ctx context.Context, want installation, alive func() bool) error {
	for process.Ping(ctx, want.socket()) != nil {
		if !alive() {
			return errors.New("the daemon stopped before it was ready")
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for the daemon: %w", ctx.Err())
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil
}

// initOrJoin creates or joins a swarm, unless the node is already in one.
func initOrJoin(ctx context.Context, a *cmdutil.App, c *client.Client, o upOptions, managers []string) error {
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return cmdutil.Unreachable(c, err)
	}
	switch s := info.Info.Swarm; s.LocalNodeState {
	case swarm.LocalNodeStateInactive, "":
	case swarm.LocalNodeStateActive, swarm.LocalNodeStatePending:
		if o.join != "" {
			a.Infof("the node is already in a swarm; to join another, run `skep nodes leave` first")
		}
		return nil
	case swarm.LocalNodeStateLocked:
		a.Infof("this manager is locked: unlock it with `skep unlock`")
		return nil
	case swarm.LocalNodeStateError:
		return fmt.Errorf("the node cannot take part in its swarm, but keeps trying: %s", s.Error)
	}
	if o.join != "" {
		return join(ctx, a, c, o, managers)
	}
	a.Infof("creating a swarm")
	if _, err := c.SwarmInit(ctx, client.SwarmInitOptions{
		Spec:       o.swarmSpec(),
		ListenAddr: o.daemon.ListenAddr, AdvertiseAddr: o.daemon.AdvertiseAddr, Availability: swarm.NodeAvailabilityActive,
		DefaultAddrPool: []netip.Prefix{}, SubnetSize: 24, DataPathPort: o.dataPort,
	}); err != nil {
		return advertiseHint(err, "create a swarm")
	}
	return cmdutil.AwaitReady(ctx, c, 1)
}

func advertiseHint(err error, what string) error {
	switch {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), "could not choose an IP address to advertise"), strings.Contains(err.Error(),
		"could not find the system's IP address"):
		return fmt.Errorf("%s: %w - specify one with --advertise-addr", what, err)
	default:
		return fmt.Errorf("%s: %w", what, err)
	}
}

// printSummary prints the result and the next steps.
func printSummary(ctx context.Context, a *cmdutil.App, c *client.Client, i installation) error {
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return cmdutil.Unreachable(c, err)
	}
	s := info.Info.Swarm
	if a.JSON {
		return a.PrintJSON(map[string]any{
			"host": i.Host, "data_root": i.DataRoot, "unit": i.Unit, "context": cmdutil.ContextName, "node_id": s.NodeID,
			"node_addr": s.NodeAddr, "state": s.LocalNodeState, "manager": s.ControlAvailable,
		})
	}
	role := "worker"
	if s.ControlAvailable {
		role = "manager"
	}
	if s.LocalNodeState != swarm.LocalNodeStateActive {
		role = string(s.LocalNodeState) + " node"
	}
	a.Infof("%s %s is up at %s", role, info.Info.Name, i.Host)
	if s.Error != "" {
		a.Infof("warning: %s", s.Error)
	}
	a.Infof("next: skep status, or docker --context %s info", cmdutil.ContextName)
	if s.ControlAvailable {
		a.Infof("to add a machine: skep token worker")
	}
	return nil
}
