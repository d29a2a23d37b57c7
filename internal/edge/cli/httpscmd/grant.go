package httpscmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func grantCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeGrantsRequest)
	c := &cobra.Command{
		Use:   "grant HOST...",
		Short: "Reserve host names for a team or a stack",
		Long: `Reserve host names for a team or a stack. The services of teams and of users with a scope can only
use names that are granted to them, and no other service can use a granted name.

A wildcard covers all names below a domain, at any depth, but not the domain itself. Grants of different
owners cannot overlap. They are the section hosts of the policy file.`,
		Example: `  skep https grant shop.example.com '*.shop.example.com' --team shop
  skep https grant '*.preview.example.com' --stack preview --new-per-week 25`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			if c.Flags().Changed("new-per-week") && req.GetNewPerWeek() == 0 {
				return errors.New("--new-per-week must be at least 1")
			}
			req.Hosts = given
			return changeGrants(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, DryRun: &req.DryRun}.Add(c)
	c.MarkFlagsOneRequired("team", "stack")
	c.Flags().Uint32Var(&req.NewPerWeek, "new-per-week", 0, "let the owner order certificates for `N` new names a week (default 10)")
	return c
}

func revokeCommand(a *cmdutil.App) *cobra.Command {
	req := &skepv1.ChangeGrantsRequest{Revoke: true}
	c := &cobra.Command{
		Use:   "revoke HOST...",
		Short: "Remove the grants of host names",
		Long: `Remove the grants of host names, written as skep https ls shows them. The routes that depend on them
end at once; --plan lists those. Certificates are not revoked.`,
		Example: `  skep https revoke '*.shop.example.com' --plan`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Hosts = given
			return changeGrants(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{DryRun: &req.DryRun}.Add(c)
	return c
}

func changeGrants(ctx context.Context, a *cmdutil.App, req *skepv1.ChangeGrantsRequest) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).ChangeGrants, req), func(plan *skepv1.PolicyPlan) error {
		return a.PrintPolicyChange(plan, req.GetDryRun())
	})
}
