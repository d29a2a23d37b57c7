package policycmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/policyfile"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

func policyExportCommand(a *cmdutil.App) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "export",
		Short: "Export the admission rules or the whole policy as a file",
		Long: `Print the swarm-wide admission rules, one per line, in the syntax of skep policy set. With --all,
print the whole policy as YAML: teams, users without their keys, limits, admission rules, defaults,
trusted keys, network rules and grants. That needs the role admin or auditor.

Keep the file with your compose files: skep policy test checks them against it, and skep policy apply
applies it to a swarm.`,
		Example: `  skep policy export --all > policy.yaml
  skep policy export > rules.txt`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				return cmdutil.Show(c.Context(), a, (*skepclient.Client).GetPolicy, func(r *skepv1.GetPolicyResponse) error {
					return policyfile.Write(cmdutil.Raw(a.Out), r.GetPolicy())
				})
			}
			return showRules(c.Context(), a, nil, func(list []*skepv1.PolicyInfo) error {
				for _, p := range list {
					if p.GetTeam() != "" {
						a.Infof("# team %s has its own setting of %s: see skep policy export --all", p.GetTeam(), p.GetRule())
					} else if p.GetMode() != string(admissionrules.Off) {
						a.Infof("%s", ruleLine(p))
					}
				}
				return nil
			})
		},
	}
	c.Flags().BoolVar(&all, "all", false, "export the whole policy as YAML")
	return c
}

func policySchemaCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the JSON Schema of policy files",
		Long: `Print the JSON Schema of the files that skep policy export --all writes, for editors and linters. No
swarm is needed.`,
		Example: `  skep policy schema > policy.schema.json`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(*cobra.Command, []string) error {
			data, err := policyfile.Schema()
			if err != nil {
				return err
			}
			return a.PrintJSON(json.RawMessage(data))
		},
	}
}

func policyPlanCommand(a *cmdutil.App) *cobra.Command {
	var check bool
	c := &cobra.Command{
		Use:   "plan FILE",
		Short: "Show what a policy file would change, and what would violate it",
		Long: `Compare a policy file with the swarm, and change nothing. The command lists the entries that skep
policy apply would add, change and remove, and the running services that would violate the result. "-"
reads standard input.`,
		Example: `  skep policy plan policy.yaml

  # In a pipeline: fail if the swarm differs from the file
  skep policy plan --exit-code policy.yaml`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			plan, err := applyFile(c.Context(), a, given[0], true)
			switch {
			case err != nil || !check:
				return err
			case plan == nil:
				return fmt.Errorf("--exit-code needs a YAML policy file, but %s is a list of admission rules", given[0])
			case len(plan.GetChanges()) > 0:
				return fmt.Errorf("the swarm's policy differs from %s", given[0])
			}
			return nil
		},
	}
	c.Flags().BoolVar(&check, "exit-code", false, "fail if the file would change something")
	return c
}

func policyApplyCommand(a *cmdutil.App) *cobra.Command {
	var dry bool
	c := &cobra.Command{
		Use:   "apply FILE",
		Short: "Make the swarm's policy that of a file",
		Long: `Apply a file written by skep policy export, in one transaction. "-" reads standard input.

Each section of a YAML file replaces that part of the policy; sections that the file leaves out are
unchanged. Entries that a section lacks are removed, including users. The command refuses a file that would
leave no admin who can sign in. Running tasks are not stopped.

A file with one rule per line replaces the swarm-wide admission rules. Permissions granted with skep
allow are kept, unless the file contains the rule that forbids them.`,
		Example: `  skep policy plan policy.yaml
  skep policy apply policy.yaml`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			_, err := applyFile(c.Context(), a, given[0], dry)
			return err
		},
	}
	cmdutil.RuleFlags{DryRun: &dry}.Add(c)
	return c
}

// applyFile applies or previews a file, and prints the result. For a list of admission rules, the plan is nil.
func applyFile(ctx context.Context, a *cmdutil.App, name string, dry bool) (*skepv1.PolicyPlan, error) {
	text, err := readPolicyFile(a, name)
	if err != nil {
		return nil, err
	}
	if !policyfile.IsYAML(text) {
		rules, err := parseRules(name, string(text))
		if err != nil {
			return nil, err
		}
		names := make([]string, len(rules))
		for i, r := range rules {
			names[i] = r.GetRule()
		}
		return nil, showRules(ctx, a, &skepv1.ChangePoliciesRequest{Set: rules, Only: true, DryRun: dry}, rulePrinter(a, dry, "", names...))
	}
	req, err := policyfile.Parse(name, text)
	if err != nil {
		return nil, err
	}
	send := (*skepclient.Client).ApplyPolicy
	if dry {
		send = (*skepclient.Client).PlanPolicy
	}
	plan, err := cmdutil.Call(ctx, a, cmdutil.With(send, req))
	predatesGrants := err != nil && strings.Contains(err.Error(), `a policy has no section "grants"`)
	if predatesGrants && len(req.GetPolicy().GetGrants()) == 0 { // every export has the section
		req.Sections = slices.DeleteFunc(req.GetSections(), func(section string) bool { return section == swarmpolicy.Grants })
		plan, err = cmdutil.Call(ctx, a, cmdutil.With(send, req))
	}
	if err != nil {
		return nil, err
	}
	return plan, a.PrintResponse(plan, func() error { return a.PrintPolicyPlan(plan, dry) })
}

// maxPolicyFile bounds a policy file.
const maxPolicyFile = 1 << 20

// readPolicyFile returns the decoded text of a file, or of standard input for "-".
func readPolicyFile(a *cmdutil.App, name string) ([]byte, error) {
	in := a.In
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("read rules: %w", err)
		}
		defer f.Close() //nolint:errcheck // only read from
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxPolicyFile+1))
	if err != nil {
		return nil, fmt.Errorf("read rules: %w", err)
	}
	if len(data) > maxPolicyFile {
		return nil, fmt.Errorf("%s is larger than 1 MiB: is it a policy file? If so, split it by section", name)
	}
	return textfile.Decode(name, data)
}
