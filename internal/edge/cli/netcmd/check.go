package netcmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func netCheckCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "check [NETWORK|SERVICE]",
		Short: "Check the networks on every node, and repair them",
		Long: `Check that each node's kernel has the links, addresses and rules that the networks need, and repair
any drift. Each node also does this automatically every ten seconds. The command queries all nodes
now and shows their findings and any missing host requirements: a firewall that accepts the packets,
a free port, a kernel feature.

Each node also sends a small and a full-size packet to the nodes that it shares a network with, over
the port and the encryption that containers use. If one is lost, the command names the two nodes, the
port and the fix.

Given a network or service, the command checks only that network or service.

It also lists the source and destination of connections that network policies denied in the last
hour.

The exit code is 1 if there was any drift (even if repaired), a probe was lost, a host requirement
is missing, or a node did not respond. Nodes that are down or run Docker Engine are listed but not
checked.`,
		Example: `  skep net check
  skep net check shop_web`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			report, err := cmdutil.Call(c.Context(), a,
				cmdutil.With((*skepclient.Client).CheckNetworks, &skepv1.CheckNetworksRequest{Target: strings.Join(given, "")}))
			if err != nil {
				return err
			}
			printNetworks(a, report)
			if len(given) == 0 && len(report.GetNodes()) > 1 {
				noteUnprobed(c.Context(), a)
			}
			err = a.PrintResponse(report, nil)
			if err == nil && slices.ContainsFunc(report.GetNodes(), hasProblems) {
				return cmdutil.ExitError{Code: 1}
			}
			return err
		},
	}
}

// noteUnprobed says so if the check may have sent no packet between some nodes.
func noteUnprobed(ctx context.Context, a *cmdutil.App) {
	d, err := a.ConnectSwarm(ctx)
	if err != nil {
		return
	}
	if list, err := d.ServiceList(ctx, client.ServiceListOptions{}); err == nil && !slices.ContainsFunc(list.Items, cmdutil.InRoutingMesh) {
		a.Infof("note: no port is published, so traffic was tested only between nodes whose tasks share a network. " +
			"`skep nodes add` tests all paths of a node, also of one that has already joined")
	}
}

// hasProblems reports whether a node's networks had problems or their state is unknown.
func hasProblems(n *skepv1.NodeNetworks) bool {
	return n.GetMissing() || n.GetError() != "" || len(n.GetDifferences()) > 0 || len(n.GetPaths()) > 0
}

func printNetworks(a *cmdutil.App, report *skepv1.CheckNetworksResponse) {
	for _, n := range report.GetNodes() {
		switch {
		case n.GetUnchecked() != "":
			a.Infof("%s: not checked: %s", n.GetNodeName(), n.GetUnchecked())
		case !hasProblems(n):
			a.Infof("%s: correct", n.GetNodeName())
		case len(n.GetDifferences()) == 0:
			a.Infof("%s: failed", n.GetNodeName())
		default:
			a.Infof("%s: %s", n.GetNodeName(), phrase.Plural(len(n.GetDifferences()), "difference"))
		}
		for _, x := range n.GetDifferences() {
			end := ", NOT REPAIRED"
			if x.GetMended() {
				end = ", repaired"
			}
			where := strings.Join(x.GetNetworkNames(), ", ")
			if where != "" {
				where += ": "
			}
			a.Infof("  %s%s%s", where, x.GetText(), end)
		}
		for _, f := range n.GetPaths() {
			a.Infof("  %s", f.GetText())
		}
		for _, r := range n.GetRefused() {
			a.Infof("  refused %s: %s to %s, %s", cmdutil.Ago(r.GetLast().AsTime()), endText(r.GetFrom()), endText(r.GetTo())+portText(r),
				phrase.Plural(int(min(r.GetPackets(), math.MaxInt32)), "packet"))
		}
		if n.GetError() != "" {
			a.Infof("  error: %s", n.GetError())
		}
	}
}

// endText names one end of a refused connection.
func endText(e *skepv1.RefusedEnd) string { return cmp.Or(e.GetName(), e.GetAddress()) }

// portText formats the destination port of a refused connection.
func portText(r *skepv1.RefusedConnection) string {
	protocols := map[uint32]string{6: "tcp", 17: "udp", 132: "sctp"}
	if name := protocols[r.GetProtocol()]; name != "" {
		return fmt.Sprintf(":%d/%s", r.GetPort(), name)
	}
	return ""
}
