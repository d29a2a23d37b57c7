package cmdutil

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// PrintPolicyChange is PrintPolicyPlan without the violations that existed before the change.
func (a *App) PrintPolicyChange(plan *skepv1.PolicyPlan, dry bool) error {
	plan.Violations = slices.DeleteFunc(plan.GetViolations(), func(v *skepv1.PolicyViolation) bool { return !v.GetNew() })
	return a.PrintPolicyPlan(plan, dry)
}

// PrintPolicyPlan prints the changes of a policy and their consequences.
func (a *App) PrintPolicyPlan(plan *skepv1.PolicyPlan, dry bool) error {
	section := ""
	for _, c := range plan.GetChanges() {
		if c.GetSection() != section {
			section = c.GetSection()
			a.Infof("%s:", section)
		}
		sign := map[string]string{"add": "+", "change": "~", "remove": "-"}[c.GetAction()]
		if settings := c.GetFrom() + c.GetTo(); c.GetAction() == "change" {
			a.Infof("  %s %s\n      from: %s\n      to:   %s", sign, c.GetName(), OrDash(c.GetFrom()), OrDash(c.GetTo()))
		} else {
			a.Infof("  %s %s", sign, strings.TrimSuffix(c.GetName()+": "+settings, ": "))
		}
	}
	fresh := slices.DeleteFunc(slices.Clone(plan.GetViolations()), func(v *skepv1.PolicyViolation) bool { return !v.GetNew() })
	a.PrintViolations("New violations (running tasks are not stopped):", fresh)
	a.PrintViolations("Existing violations:", slices.DeleteFunc(slices.Clone(plan.GetViolations()), (*skepv1.PolicyViolation).GetNew))
	if len(plan.GetChanges())+len(plan.GetViolations()) > 0 {
		a.Infof("")
	}
	for _, text := range plan.GetNotes() {
		a.Infof("note: %s", text)
	}
	switch n := phrase.Plural(len(plan.GetChanges()), "change"); {
	case len(plan.GetChanges()) == 0:
		a.Infof("No changes.")
	case dry:
		a.Infof("%s planned. Nothing was changed.", n)
	default:
		a.Infof("%s applied.", n)
	}
	return nil
}

// PrintViolations prints violations of the policy under a heading, if there are any.
func (a *App) PrintViolations(heading string, list []*skepv1.PolicyViolation) {
	if len(list) > 0 {
		a.Infof("\n%s", heading)
	}
	for _, v := range list {
		a.Infof("  %s", strings.TrimPrefix(v.GetService()+": "+v.GetText(), ": "))
	}
}
