package policycmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func policyCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "policy",
		Short: "Manage admission rules, and the whole policy as one file",
		Long: `Set rules that services must comply with. A new swarm has none, except those that skep allow lifts. The
swarm rejects new services and updates that violate a rule, from any user and any tool. With --warn, it
accepts them and warns the user. Existing services that violate a rule are listed and keep running.

` + ruleTexts() + `
Only admins can change rules.

export --all, plan and apply work on the swarm's whole policy: teams, users, limits, defaults, trusted keys
and network rules too.`,
		Example: `  # See which services a rule would affect, then set it
  skep policy set no-floating-tags --plan
  skep policy set no-floating-tags

  # Test a compose file; no swarm is required
  skep policy test compose.yaml

  # Keep the whole policy in git
  skep policy export --all > policy.yaml
  skep policy plan policy.yaml
  skep policy apply policy.yaml`,
	}
	c.AddCommand(policyLsCommand(a), policySetCommand(a), policyRmCommand(a), policyTestCommand(a), policyExportCommand(a),
		policyPlanCommand(a), policyApplyCommand(a), policySchemaCommand(a))
	return c
}

// ruleTexts lists all rules for help texts.
func ruleTexts() string {
	var b strings.Builder
	for _, r := range admissionrules.Rules() {
		fmt.Fprintf(&b, "  %-22s refuses %s\n", r.Name, r.Meaning)
	}
	return b.String()
}

// valueTexts lists the values that rules take, for help texts.
func valueTexts() string {
	var b strings.Builder
	for _, r := range admissionrules.Rules() {
		if r.Values == "" {
			continue
		}
		fmt.Fprintf(&b, "  %s %s\n      %s", r.Name, r.Values, r.ValuesMean)
		if len(r.Default) > 0 {
			fmt.Fprintf(&b, " (default: %s)", strings.Join(r.Default, " "))
		}
		b.WriteString("\n")
	}
	return b.String()
}

func completeRules(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var names []string
	for _, r := range admissionrules.Rules() {
		names = append(names, cobra.CompletionWithDesc(r.Name, "refuses "+r.Meaning))
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func policyLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [RULE...]",
		Short: "List the rules, their settings and the services that violate them",
		Long: `List all rules: whether they are set, with which values and for which stacks, and which services violate
them. Given rule names, the command shows each service's violation and how to fix it.`,
		Example: `  skep policy ls
  skep policy ls no-floating-tags`,
		ValidArgsFunction: completeRules,
		RunE: func(c *cobra.Command, names []string) error {
			for _, name := range names {
				if _, err := admissionrules.ByName(name); err != nil {
					return err
				}
			}
			return showRules(c.Context(), a, nil, func(list []*skepv1.PolicyInfo) error {
				if len(names) == 0 {
					return policyTable(a, list)
				}
				for _, p := range list {
					if slices.Contains(names, p.GetRule()) {
						a.Infof("%s", describeRule(p))
						printFindings(a, p)
					}
				}
				return nil
			})
		},
	}
}

// showRules fetches and prints the rules, updating them first unless change is nil.
func showRules(ctx context.Context, a *cmdutil.App, change *skepv1.ChangePoliciesRequest, text func([]*skepv1.PolicyInfo) error) error {
	r := (*skepclient.Client).ListPolicies
	if change != nil {
		r = cmdutil.With((*skepclient.Client).ChangePolicies, change)
	}
	return cmdutil.Show(ctx, a, r, func(answer *skepv1.ListPoliciesResponse) error { return text(answer.GetPolicies()) })
}

func policyTable(a *cmdutil.App, list []*skepv1.PolicyInfo) error {
	var rows [][]string
	set := false
	for _, p := range list {
		r, err := admissionrules.ByName(p.GetRule())
		set = set || p.GetMode() != string(admissionrules.Off) && (err != nil || r.Consent == "")
		var breakers []string
		for _, f := range p.GetFindings() {
			breakers = append(breakers, f.GetService())
		}
		values := strings.Join(p.GetValues(), " ")
		if p.GetMode() == string(admissionrules.Off) {
			values = ""
		}
		rows = append(rows, []string{
			p.GetRule(), p.GetMode(), cmdutil.OrDash(values), cmdutil.OrDash(appliesTo(p)), p.GetMeaning(),
			phrase.Few(slices.Compact(breakers)),
		})
	}
	if err := a.Table([]string{"RULE", "MODE", "VALUES", "STACKS", "REFUSES", "BROKEN BY"}, rows); err != nil {
		return err
	}
	if !set {
		a.Infof("\nno rule is set yet. To see which services one would affect: skep policy set no-floating-tags --plan")
	}
	return nil
}

// appliesTo describes which stacks a rule applies to.
func appliesTo(p *skepv1.PolicyInfo) string {
	if p.GetMode() == string(admissionrules.Off) {
		return ""
	}
	text := "all"
	if len(p.GetStacks()) > 0 {
		text = strings.Join(p.GetStacks(), ", ")
	}
	if p.GetTeam() != "" {
		text += " of team " + p.GetTeam()
	}
	if len(p.GetExcept()) > 0 {
		text += " but " + strings.Join(p.GetExcept(), ", ")
	}
	return text
}

// describeRule describes in one line how a rule applies.
func describeRule(p *skepv1.PolicyInfo) string {
	text := "rule " + p.GetRule() + " "
	switch admissionrules.Mode(p.GetMode()) {
	case admissionrules.Off:
		return text + "is off"
	case admissionrules.Warn:
		text += "warns of "
	case admissionrules.Enforce:
		text += "refuses "
	}
	text += p.GetMeaning()
	if len(p.GetValues()) > 0 {
		text += " (" + strings.Join(p.GetValues(), ", ") + ")"
	}
	if of := appliesTo(p); of != "all" {
		text += ", in stacks: " + of
	}
	return text
}

// printFindings prints the violations of a rule by existing services.
func printFindings(a *cmdutil.App, p *skepv1.PolicyInfo) {
	if len(p.GetFindings()) == 0 {
		if p.GetMode() != string(admissionrules.Off) {
			a.Infof("  no service violates it")
		}
		return
	}
	a.Infof("  these services violate it, and keep running:")
	for _, f := range p.GetFindings() {
		a.Infof("  %s: %s: %s", f.GetService(), f.GetWhat(), f.GetInstead())
	}
}
