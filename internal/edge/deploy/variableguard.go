package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file keeps operators from using an admin's deployment, through stored variables, for what they may not do.

// checkSelections fails if an operator's variable selects something beyond the stack. It precedes all that reads
// the project's files.
func (p *Deployment) checkSelections() error {
	return p.judgeUses(func(use compose.VariableUse) string {
		if use.Selects == "" {
			return ""
		}
		return "selects " + use.Selects
	})
}

// checkPrivileges fails if an operator's variable changes an object that operators may not change. It follows the
// conversion of bind mounts, and precedes builds.
func (p *Deployment) checkPrivileges(ctx context.Context) error {
	if len(p.stack.VariableUses) == 0 {
		return nil
	}
	request := p.request()
	request.OnlyPrivileges = true
	plan, err := p.skep.Plan(ctx, request)
	if err != nil {
		return fmt.Errorf("check where the stored variables are used: %w", err)
	}
	return p.judgeUses(func(use compose.VariableUse) string {
		for _, step := range plan.GetSteps() {
			isKey := func(c *skepv1.SettingChange) bool { return c.GetWhat() == use.Key }
			concernsKey := len(step.GetChanges()) == 0 || slices.ContainsFunc(step.GetChanges(), isKey)
			if step.GetPrivilege() != "" && concernsKey && slices.Contains(use.Objects, compose.Object{Kind: step.GetKind(), Name: step.GetName()}) {
				return fmt.Sprintf("changes %s %s, which needs an admin for %s", step.GetKind(), step.GetName(), step.GetPrivilege())
			}
		}
		return ""
	})
}

// judgeUses refuses the variables of operators for which effect describes a use, and names those without an author.
func (p *Deployment) judgeUses(effect func(compose.VariableUse) string) error {
	var refusals, judged []string
	for _, use := range p.stack.VariableUses {
		does := effect(use)
		if does == "" || slices.Contains(judged, use.Variable) {
			continue
		}
		judged = append(judged, use.Variable)
		set := fmt.Sprintf("`skep env set %s %s=VALUE`", p.stack.Name, use.Variable)
		switch {
		case use.Operator == "":
			p.warn(warning.VariableUnverified, fmt.Sprintf("warning: the stored variable %s %s (%s), and Skep has not recorded who set it: "+
				"check it with `skep env ls %s --values`, and confirm it with %s", use.Variable, does, use.Place, p.stack.Name, set))
		case use.IsRemoved:
			refusals = append(refusals, fmt.Sprintf("%s: %s removed the variable %s, which %s: restore it with %s, or confirm the removal "+
				"with `skep env rm %s %[3]s`", use.Place, use.Operator, use.Variable, does, set, p.stack.Name))
		default:
			refusals = append(refusals, fmt.Sprintf("%s: %s set the variable %s, which %s: check it with `skep env ls %s --values`, "+
				"and adopt or replace it with %s", use.Place, use.Operator, use.Variable, does, p.stack.Name, set))
		}
	}
	if len(refusals) == 0 {
		return nil
	}
	return fmt.Errorf("stack %s: the deployment would give an operator's variable the rights of an admin, so nothing was changed\n%s",
		p.stack.Name, strings.Join(refusals, "\n"))
}
