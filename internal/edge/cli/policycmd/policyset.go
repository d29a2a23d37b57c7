package policycmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// ruleFlags are the settings of a rule other than its values.
func ruleFlags(f *pflag.FlagSet, s *skepv1.RuleSetting) {
	f.BoolVar(&s.Warn, "warn", false, "accept services that violate the rule, with a warning")
	f.StringSliceVar(&s.Stacks, "stack", nil, "apply the rule to this stack or service only (repeatable)")
	f.StringSliceVar(&s.Except, "except", nil, "do not apply the rule to this stack, service or team:NAME (repeatable)")
}

const dryRunHeading = "nothing was changed; the result would be:"

func policySetCommand(a *cmdutil.App) *cobra.Command {
	var dry bool
	set := new(skepv1.RuleSetting)
	c := &cobra.Command{
		Use:   "set RULE [VALUE...]",
		Short: "Set a rule for services",
		Long: `Set a rule, or replace its settings. These rules take values:

` + valueTexts() + `
A service belongs to a stack by its name: --except monitoring exempts all services whose names begin
with monitoring_, and a service named monitoring. A team's setting of a rule applies in addition to the
swarm's.

Existing services keep running, and the command lists those that violate the rule. They can still be
scaled and updated, unless the update itself violates the rule.`,
		Example: `  # Preview which services it would affect
  skep policy set limits-required memory --plan

  skep policy set allowed-registries registry.example.com docker.io/library
  skep policy set no-bind-mounts /srv/data --except monitoring
  skep policy set no-root --warn`,
		Args:              cmdutil.Args(1, -1),
		ValidArgsFunction: completeRules,
		RunE: func(c *cobra.Command, given []string) error {
			set.Rule, set.Values = given[0], given[1:]
			read, err := admissionrules.Read(set)
			if err != nil {
				return err
			}
			return showRules(c.Context(), a, &skepv1.ChangePoliciesRequest{Set: []*skepv1.RuleSetting{read}, DryRun: dry},
				rulePrinter(a, dry, read.GetTeam(), read.GetRule()))
		},
	}
	ruleFlags(c.Flags(), set)
	cmdutil.RuleFlags{Team: &set.Team, DryRun: &dry}.Add(c)
	return c
}

// rulePrinter returns a function that prints how the named rules are set for a team or the swarm, or would be.
func rulePrinter(a *cmdutil.App, dry bool, team string, names ...string) func([]*skepv1.PolicyInfo) error {
	return func(list []*skepv1.PolicyInfo) error {
		shown := false
		for _, p := range list {
			if slices.Contains(names, p.GetRule()) && strings.EqualFold(p.GetTeam(), team) {
				shown = true
				a.Infof("%s", describeRule(p))
				printFindings(a, p)
			}
		}
		if !shown {
			a.Infof("team %s has no setting of %s", team, strings.Join(names, ", "))
		}
		if dry {
			a.Infof("nothing was changed: run the command without --plan to do so")
		}
		return nil
	}
}

func policyRmCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangePoliciesRequest)
	c := &cobra.Command{
		Use:   "rm RULE...",
		Short: "Remove rules",
		Long: `Remove rules and their exceptions. For no-privileged, no-devices, no-host-namespaces, no-plugins and
no-builds, this is the same as skep allow. Without any one of the first four, services can take over their
nodes.`,
		Example:           `  skep policy rm no-floating-tags`,
		Args:              cmdutil.Args(1, -1),
		ValidArgsFunction: completeRules,
		RunE: func(c *cobra.Command, given []string) error {
			req.Remove = given
			return showRules(c.Context(), a, req, rulePrinter(a, req.GetDryRun(), req.GetTeam(), given...))
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, DryRun: &req.DryRun}.Add(c)
	return c
}
