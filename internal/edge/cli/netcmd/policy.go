package netcmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func netPolicyCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "policy",
		Short: "Manage network policies and egress rules",
		Long: `Control which clients can reach each service, and restrict egress from the swarm. Without a subcommand,
list the networks and their allowed clients.

Unless a network is closed, its services can reach each other on all ports. In a closed network, a
service accepts only the clients listed in its skep.reach label:

  web:5432               the service web of the same stack, at port 5432
  *                      all services of the same stack
  monitoring_prometheus  a service of another stack; monitoring_* for all of them
  /traefik               a service that is not in a stack
  /*                     all clients in the network

Entries are separated by commas. The skep.egress label restricts a service's egress.`,
		Example: `  skep net policy
  skep net policy close shop_default --plan
  docker service update --label-add skep.reach=web:5432 shop_db
  skep net policy close shop_default`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListNetPolicies, func(answer *skepv1.ListNetPoliciesResponse) error {
				printPolicies(a, answer, true)
				return nil
			})
		},
	}
	ls := func(parent string) *cobra.Command {
		const short = "List the closed networks and the egress rules"
		return &cobra.Command{Use: "ls", Short: short, Long: short + ".", Example: "  skep net " + parent + " ls", Args: c.Args, RunE: c.RunE}
	}
	egress := egressCommand(a)
	egress.AddCommand(ls("policy egress"), egressRmCommand(a),
		cmdutil.Verb(egressCommand(a), "set", "Set an egress rule, like skep net policy egress", "  skep net policy egress set none --team shop"))
	c.AddCommand(ls("policy"), closeCommand(a), openCommand(a), egress)
	return c
}

func closeCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeNetPoliciesRequest)
	c := &cobra.Command{
		Use:   "close NETWORK...",
		Short: "Close networks, so that services accept traffic only from listed sources",
		Long: `Close networks: in a closed network, a service accepts only the clients listed in its skep.reach
label. Connections that are not allowed are terminated. With --all, --team or --stack, new networks
are closed as well.

Published ports stay reachable from outside. Tasks are moved off nodes that cannot enforce the policy:
those running Docker Engine.`,
		Example: `  skep net policy close shop_default --plan
  skep net policy close --all`,
		Args: someOrAll(req, &req.CloseAll),
		RunE: func(c *cobra.Command, given []string) error {
			req.Close = given
			return changePolicies(c.Context(), a, req)
		},
	}
	c.Flags().BoolVar(&req.CloseAll, "all", false, "close all networks, including future ones")
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, Warn: &req.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

func openCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeNetPoliciesRequest)
	c := &cobra.Command{
		Use:   "open NETWORK...",
		Short: "Open networks, so that all their services can reach each other",
		Long: `Open closed networks, so that their services can reach each other on all ports. Service labels are kept
and apply again when the network is closed. With --all, --team or --stack, the rule that closes
new networks is removed as well.`,
		Example: `  skep net policy open shop_default`,
		Args:    someOrAll(req, &req.OpenAll),
		RunE: func(c *cobra.Command, given []string) error {
			req.Open = given
			return changePolicies(c.Context(), a, req)
		},
	}
	c.Flags().BoolVar(&req.OpenAll, "all", false, "open all networks, including future ones")
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, DryRun: &req.DryRun}.Add(c)
	return c
}

func egressCommand(a *cmdutil.App) *cobra.Command {
	rule := new(skepv1.OutwardRule)
	req := &skepv1.ChangeNetPoliciesRequest{Outward: []*skepv1.OutwardRule{rule}}
	c := &cobra.Command{
		Use:   "egress RULE...",
		Short: "Set egress rules for services",
		Long: `Restrict egress from services to the Internet, other hosts and the nodes themselves. The rule applies
to all services, or to those of one team or stack, regardless of their skep.egress label, which can
only restrict them further. The rule for all services also applies to containers started with docker
run.

  198.51.100.0/24        only to these addresses; several are possible
  198.51.100.0/24:443    only to this port at these addresses; all:443 allows the port everywhere
  not 198.51.100.7       everywhere except this address
  private                addresses that are not routed on the Internet
  not cloud-credentials  never to the cloud metadata endpoints that serve credentials
  none                   nowhere
  all                    everywhere: this removes the rule`,
		Example: `  skep net policy egress not cloud-credentials
  skep net policy egress --stack shop 198.51.100.0/24
  skep net policy egress --stack shop all`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			rule.Rule = strings.Join(given, " ")
			return changePolicies(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{Team: &rule.Team, Stack: &rule.Stack, Warn: &rule.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

func egressRmCommand(a *cmdutil.App) *cobra.Command {
	rule := &skepv1.OutwardRule{Rule: "all"}
	req := &skepv1.ChangeNetPoliciesRequest{Outward: []*skepv1.OutwardRule{rule}}
	c := &cobra.Command{
		Use:     "rm",
		Short:   "Remove an egress rule",
		Long:    `Remove the egress rule for all services, or that of one team or stack.`,
		Example: `  skep net policy egress rm --team shop`,
		Args:    cmdutil.Args(0, 0),
		RunE:    func(c *cobra.Command, _ []string) error { return changePolicies(c.Context(), a, req) },
	}
	cmdutil.RuleFlags{Team: &rule.Team, Stack: &rule.Stack, DryRun: &req.DryRun}.Add(c)
	return c
}

// someOrAll requires either names or the flag --all, which --team and --stack imply.
func someOrAll(req *skepv1.ChangeNetPoliciesRequest, all *bool) cobra.PositionalArgs {
	return func(c *cobra.Command, given []string) error {
		*all = *all || req.GetTeam()+req.GetStack() != ""
		if *all {
			return cmdutil.Args(0, 0)(c, given)
		}
		return cmdutil.Args(1, -1)(c, given)
	}
}

// changePolicies changes network policies and prints the affected ones.
func changePolicies(ctx context.Context, a *cmdutil.App, req *skepv1.ChangeNetPoliciesRequest) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).ChangeNetPolicies, req), func(answer *skepv1.ListNetPoliciesResponse) error {
		if req.GetDryRun() {
			a.Infof("nothing is changed; the result would be:")
		}
		printPolicies(a, answer, false)
		return nil
	})
}

func printPolicies(a *cmdutil.App, answer *skepv1.ListNetPoliciesResponse, all bool) {
	closed := answer.GetClosesNew()
	for _, n := range answer.GetNetworks() {
		closed = closed || n.GetClosed()
		if !n.GetClosed() {
			a.Infof("network %s: open, %s", n.GetName(), phrase.Plural(len(n.GetServices()), "service"))
			continue
		}
		a.Infof("network %s: closed, %s", n.GetName(), phrase.Plural(len(n.GetServices()), "service"))
		for _, s := range n.GetServices() {
			text := "reached by no service"
			if len(s.GetAllowed()) > 0 {
				text = "reached by " + strings.Join(s.GetAllowed(), ", ")
			}
			if len(s.GetRefused()) > 0 {
				text += "; cut off: " + strings.Join(s.GetRefused(), ", ")
			}
			a.Infof("  %s: %s", s.GetService(), text)
		}
	}
	if answer.GetClosesNew() {
		a.Infof("new networks are closed")
	}
	for _, rule := range answer.GetClosed() {
		closed = true
		if rule.GetWarn() {
			a.Infof("a rule warns while open: %s", swarmpolicy.ClosedName(rule))
		} else {
			a.Infof("a rule keeps closed: %s", swarmpolicy.ClosedName(rule))
		}
	}
	for _, rule := range answer.GetOutward() {
		whose := "all services"
		if rule.GetTeam()+rule.GetStack() != "" {
			whose = "services of the " + teams.Describe(rule.GetTeam(), rule.GetStack())
		}
		a.Infof("egress of %s: %s%s", whose, rule.GetRule(), cmdutil.WarnOnly(rule.GetWarn()))
	}
	for _, text := range answer.GetLeaving() {
		a.Infof("these tasks leave a node that enforces no policies: %s", text)
	}
	for _, text := range answer.GetNotes() {
		a.Infof("note: %s", text)
	}
	if all && !closed && len(answer.GetOutward()) == 0 {
		a.Infof("no network is closed and no egress rule is set; the label skep.egress of a service applies regardless. " +
			"To see what closing a network would do: skep net policy close NETWORK --plan")
	}
}
