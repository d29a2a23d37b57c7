package nodecmd

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/checks"
)

const (
	openFirewallFlag = "open-firewall"
	// reachTimeout is how long a manager may take to accept a connection.
	reachTimeout = 10 * time.Second
)

// checkManagerPort fails if the manager to join does not accept connections. The daemon would keep trying in the
// background, and refuse another attempt meanwhile.
func checkManagerPort(ctx context.Context, manager string) error {
	host, port, err := net.SplitHostPort(manager)
	if err != nil {
		host, port = strings.Trim(manager, "[]"), strconv.Itoa(ports.Manager)
	}
	conn, err := (&net.Dialer{Timeout: reachTimeout}).DialContext(ctx, "tcp", net.JoinHostPort(host, port))
	if err != nil {
		return fmt.Errorf("join the swarm: %w\nnothing was changed. Check that this host can reach that address, and allow TCP port %s in "+
			"the manager's firewall (`skep net allow` there) and in the provider's firewall or security group", err, port)
	}
	return conn.Close()
}

// openFirewall does what `skep net allow` does. The node stores the choice, and opens a manager's port when it listens.
func openFirewall(ctx context.Context, a *cmdutil.App, c *client.Client) error {
	if _, err := skepclient.New(c).SetFirewall(ctx, true); err != nil {
		return fmt.Errorf("open the firewall: %w", err)
	}
	a.Infof("allowed container and swarm traffic through this host's firewalls; to undo that: skep net allow --off")
	return nil
}

// firewallFindings returns the failed firewall checks of `skep check`. They cannot justify refusing a join: they assume
// the default ports, and know neither the node's role nor the addresses of the other nodes.
func firewallFindings(ctx context.Context, a *cmdutil.App, dataRoot string) []checks.Result {
	if a.Checks == nil {
		return nil
	}
	list := slices.DeleteFunc(a.Checks(checks.ReadSystem("/"), dataRoot), func(c checks.Check) bool {
		return !strings.HasPrefix(c.Name, "firewall")
	})
	return slices.DeleteFunc(checks.Look(ctx, list), func(r checks.Result) bool {
		return r.State != checks.Missing && r.State != checks.Warning
	})
}

// portsClosed reports whether this host's firewall drops packets to the swarm's ports.
func portsClosed(ctx context.Context, a *cmdutil.App, dataRoot string) bool {
	return slices.ContainsFunc(firewallFindings(ctx, a, dataRoot), func(r checks.Result) bool { return r.Name == "firewall-ports" })
}

// firewallDecided reports whether the user has set --open-firewall, to either value.
func (o upOptions) firewallDecided() bool { return o.line.flags.Changed(openFirewallFlag) }

// saysUnreachable reports whether a daemon's error is that the leader cannot reach it.
func saysUnreachable(message string) bool { return strings.Contains(message, "cannot be reached at") }

// warnOfFirewall reports what this host's firewall drops, unless the user has decided with --open-firewall.
func warnOfFirewall(ctx context.Context, a *cmdutil.App, o upOptions) {
	if o.firewallDecided() {
		return
	}
	for _, r := range firewallFindings(ctx, a, o.daemon.DataRoot) {
		a.Infof("warning: %s; %s", r.Text, strings.TrimSuffix(r.Remedy, " once the node runs"))
	}
}

// firewallHint adds the command that opens this host's firewall to the error of a join, if that may be the cause.
func firewallHint(ctx context.Context, a *cmdutil.App, o upOptions, err error) error {
	if !saysUnreachable(err.Error()) || !portsClosed(ctx, a, o.daemon.DataRoot) {
		return err
	}
	run := "run"
	if o.join == fromStdin {
		run = "pass the token to"
	}
	return fmt.Errorf("%w\nthis host's firewall blocks the swarm's ports; to open them as `skep net allow` does and join, %s:\n  %s",
		err, run, o.line.with(openFirewallFlag))
}
