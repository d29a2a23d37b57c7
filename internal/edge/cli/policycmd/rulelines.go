package policycmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

// ruleLine writes a rule as the arguments of skep policy set.
func ruleLine(p *skepv1.PolicyInfo) string {
	words := append([]string{p.GetRule()}, p.GetValues()...)
	for _, s := range p.GetStacks() {
		words = append(words, "--stack", s)
	}
	for _, s := range p.GetExcept() {
		words = append(words, "--except", s)
	}
	if p.GetMode() == string(admissionrules.Warn) {
		words = append(words, "--warn")
	}
	return strings.Join(words, " ")
}

// parseRules parses rules, one per line; # starts a comment.
func parseRules(name, text string) ([]*skepv1.RuleSetting, error) {
	var rules []*skepv1.RuleSetting
	n := 0
	for line := range strings.Lines(text) {
		n++
		line, _, _ = strings.Cut(line, "#")
		if strings.TrimSpace(line) == "" {
			continue
		}
		rule, err := parseRule(line)
		if err == nil && slices.ContainsFunc(rules, func(r *skepv1.RuleSetting) bool { return r.GetRule() == rule.GetRule() }) {
			err = fmt.Errorf("rule %s is given twice", rule.GetRule())
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", name, n, err)
		}
		rules = append(rules, rule)
	}
	if len(rules) == 0 {
		return nil, fmt.Errorf("%s has no rules: write one per line, such as no-floating-tags", name)
	}
	return rules, nil
}

// parseRule reads a rule as skep policy set takes it.
func parseRule(text string) (*skepv1.RuleSetting, error) {
	s := new(skepv1.RuleSetting)
	f := pflag.NewFlagSet("rule", pflag.ContinueOnError)
	f.SetOutput(io.Discard)
	ruleFlags(f, s)
	words := strings.Fields(text)
	if len(words) > 2 && words[0] == "skep" { // the whole command
		words = words[3:]
	}
	if err := f.Parse(words); err != nil {
		return nil, err
	}
	if f.NArg() == 0 {
		return nil, errors.New("the name of a rule is missing")
	}
	s.Rule, s.Values = f.Arg(0), f.Args()[1:]
	return admissionrules.Read(s)
}
