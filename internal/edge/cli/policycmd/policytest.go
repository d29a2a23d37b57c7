package policycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/platform/policyfile"
)

type policyTest struct {
	compose compose.Options
	rules   []string
	file    string
	swarm   bool
}

// testFinding is what the command prints as JSON.
type testFinding struct {
	Service string `json:"service"`
	Rule    string `json:"rule"`
	What    string `json:"what"`
	Instead string `json:"instead"`
	Refused bool   `json:"refused"`
}

func policyTestCommand(a *cmdutil.App) *cobra.Command {
	var t policyTest
	c := &cobra.Command{
		Use:   "test [FILE...]",
		Short: "Test compose files against the rules, without a swarm",
		Long: `Report which services in compose files violate which rules, and how to fix them. The files are read as by
skep deploy; no swarm is needed, and nothing is deployed. The rules come from --rules, from --rule, or with
--swarm from the swarm. If a rule rejects a service, the command fails.

Without these flags, the command tests all rules that need no values, and only reports the results.

A container's user is often set only in its image. In that case only the nodes can check no-root.`,
		Example: `  # Test against all rules that need no values
  skep policy test compose.yaml

  # In a pipeline
  skep policy test --rules rules.txt compose.yaml
  skep policy test --rule no-floating-tags --rule "limits-required memory" compose.yaml

  # Test against the swarm's rules
  skep policy test --swarm compose.yaml`,
		RunE: func(c *cobra.Command, given []string) error {
			t.compose.Files, t.compose.Env = given, a.Environ()
			return testPolicies(c.Context(), a, t)
		},
	}
	c.Flags().StringArrayVar(&t.rules, "rule", nil, "rule to test, in the syntax of skep policy set (repeatable)")
	c.Flags().StringVar(&t.file, "rules", "", "file with rules, as skep policy export prints them, with or without --all")
	c.Flags().BoolVar(&t.swarm, "swarm", false, "use the swarm's rules, and the variables of skep env")
	c.Flags().StringVar(&t.compose.Name, "name", "",
		"name of the stack (default: COMPOSE_PROJECT_NAME, the key name in the file, or the name of its directory)")
	c.Flags().StringArrayVar(&t.compose.EnvFiles, "env-file", nil, "file with variables, in place of .env (repeatable)")
	c.Flags().StringArrayVar(&t.compose.Profiles, "profile", nil, "include the services of this profile (repeatable)")
	c.MarkFlagsMutuallyExclusive("rule", "swarm")
	c.MarkFlagsMutuallyExclusive("rules", "swarm")
	return c
}

func testPolicies(ctx context.Context, a *cmdutil.App, t policyTest) error {
	set, err := rulesToTest(ctx, a, t)
	if err != nil {
		return err
	}
	if t.swarm {
		d, err := a.ConnectSwarm(ctx)
		if err != nil {
			return err
		}
		t.compose.Stored = func(name string) (compose.Stored, error) {
			stored, err := deploy.StoredVariables(ctx, skepclient.New(d), name)
			return stored[name], err
		}
	}
	stack, err := compose.Load(ctx, t.compose)
	if err != nil {
		return err
	}
	report := !t.swarm && t.file == "" && len(t.rules) == 0
	found := []testFinding{}
	var refused []error
	for _, s := range stack.Services {
		spec, err := convert.StoreServiceSpec(s.Spec, nil)
		if err != nil {
			return fmt.Errorf("service %s: %w", s.Spec.Name, err)
		}
		set.Teams.FillLimits(nil, spec)
		findings := set.Check(nil, spec)
		for _, f := range findings {
			found = append(found, testFinding{s.Spec.Name, f.Rule, f.What, f.Instead, f.Refused && !report})
		}
		refused = append(refused, admissionrules.Refusal(s.Spec.Name, findings))
	}
	if a.JSON {
		err = a.PrintJSON(map[string]any{"stack": stack.Name, "findings": found})
	} else {
		printTestResults(a, len(stack.Services), found, report)
	}
	if report {
		return err
	}
	return errors.Join(append([]error{err}, refused...)...)
}

// printTestResults prints the results other than rejections, which are the command's error.
func printTestResults(a *cmdutil.App, services int, found []testFinding, report bool) {
	for _, f := range found {
		if !f.Refused {
			a.Infof("service %s: %s: %s: %s", f.Service, f.Rule, f.What, f.Instead)
		}
	}
	switch {
	case len(found) == 0:
		a.Infof("%s: no rule is broken", phrase.Plural(services, "service"))
	case report:
		a.Infof("\nthese rules are optional: select yours with --rule, --rules or --swarm, and the command fails if one is violated")
	}
}

// rulesToTest returns the rules that the flags name, or all that need no values.
func rulesToTest(ctx context.Context, a *cmdutil.App, t policyTest) (admissionrules.Set, error) {
	if t.swarm {
		return rulesOfSwarm(ctx, a)
	}
	p := new(skepv1.SwarmPolicy)
	if t.file != "" {
		var err error
		p, err = rulesOfFile(a, t.file)
		if err != nil {
			return admissionrules.Set{}, err
		}
	}
	for _, text := range t.rules {
		r, err := parseRule(text)
		if err != nil {
			return admissionrules.Set{}, fmt.Errorf("--rule %q: %w", text, err)
		}
		p.Admission = append(p.Admission, r)
	}
	for _, r := range admissionrules.Rules() {
		if s, err := admissionrules.Read(&skepv1.RuleSetting{Rule: r.Name}); err == nil && t.file == "" && len(t.rules) == 0 {
			p.Admission = append(p.Admission, s)
		}
	}
	set := admissionrules.FromPolicy(p)
	for _, r := range admissionrules.Rules() { // rules that are not named are not tested
		if r.Consent != "" && set.Setting(r.Name) == nil {
			set.Allowed = append(set.Allowed, r.Consent)
		}
	}
	return set, nil
}

// rulesOfFile returns a policy with the admission rules of a file in either format.
func rulesOfFile(a *cmdutil.App, name string) (*skepv1.SwarmPolicy, error) {
	text, err := readPolicyFile(a, name)
	if err != nil {
		return nil, err
	}
	if !policyfile.IsYAML(text) {
		rules, err := parseRules(name, string(text))
		return &skepv1.SwarmPolicy{Admission: rules}, err
	}
	req, err := policyfile.Parse(name, text)
	if err != nil {
		return nil, err
	}
	p := req.GetPolicy()
	for _, r := range admissionrules.Rules() { // a file with the section allow says that the other consents are missing
		if r.Consent != "" && slices.Contains(req.GetSections(), swarmpolicy.Allow) && !slices.Contains(p.GetAllow(), string(r.Consent)) {
			p.Admission = append(p.Admission, &skepv1.RuleSetting{Rule: r.Name}) // an earlier setting takes precedence
		}
	}
	return p, nil
}

func rulesOfSwarm(ctx context.Context, a *cmdutil.App) (admissionrules.Set, error) {
	answer, err := cmdutil.Call(ctx, a, (*skepclient.Client).ListPolicies)
	if err != nil {
		return admissionrules.Set{}, err
	}
	known, err := a.Teams(ctx)
	return admissionrules.FromInfo(answer.GetPolicies(), known), err
}
