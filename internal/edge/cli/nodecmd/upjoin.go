package nodecmd

import (
	"context"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// join joins the daemon's node to a swarm.
func join(ctx context.Context, a *cmdutil.App, c *client.Client, o upOptions, managers []string) error {
	a.Infof("joining the swarm at %s", strings.Join(managers, ", "))
	// A token does not show its role, so a manager that the firewall will block cannot be stopped beforehand. It joins
	// like any other node behind a closed firewall: with a warning that names the remaining command.
	headers := map[string]string{}
	if !o.firewallDecided() && portsClosed(ctx, a, o.daemon.DataRoot) {
		headers[nodespec.StayUnreachableHeader] = "true"
	}
	joiner, err := client.New(client.WithHost(c.DaemonHost()), client.WithHTTPHeaders(headers), client.WithUserAgent(skepclient.UserAgent))
	if err != nil {
		return err
	}
	defer joiner.Close() //nolint:errcheck // only idle connections
	if _, err := joiner.SwarmJoin(ctx, client.SwarmJoinOptions{
		ListenAddr: o.daemon.ListenAddr, AdvertiseAddr: o.daemon.AdvertiseAddr, RemoteAddrs: managers,
		JoinToken: o.token, Availability: swarm.NodeAvailabilityActive,
	}); err != nil {
		return firewallHint(ctx, a, o, advertiseHint(err, "join the swarm"))
	}
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return cmdutil.Unreachable(c, err)
	}
	if o.daemon.AdvertiseAddr == "" {
		printJoinAddress(a, info.Info.Swarm.NodeAddr)
	}
	noteEncryption(ctx, a, c, info.Info.Swarm)
	if saysUnreachable(info.Info.Swarm.Error) {
		a.Infof("warning: the leader cannot reach this node, so it is a worker for now; it becomes a manager once its firewall is open")
	}
	return nil
}
