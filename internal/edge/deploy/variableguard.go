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
		return "it selects " + use.Selects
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
				return fmt.Sprintf("only an admin may change %s %s, because of %s", step.GetKind(), step.GetName(), step.GetPrivilege())
			}
		}
		return ""
	})
}

// judgeUses refuses the variables of operators, and names those without an author, where effect says why a use needs an
// admin.
func (p *Deployment) judgeUses(effect func(compose.VariableUse) string) error {
	var refusals, judged []string
	for _, use := range p.stack.VariableUses {
		why := effect(use)
		if why == "" || slices.Contains(judged, use.Variable) {
			continue
		}
		judged = append(judged, use.Variable)
		at := fmt.Sprintf("%s uses the stored variable %s", use.Place, use.Variable)
		check := fmt.Sprintf("check it with `skep env ls %s --values`", p.stack.Name)
		set := fmt.Sprintf("`skep env set %s %s=VALUE`", p.stack.Name, use.Variable)
		switch {
		case use.Operator == "":
			p.warn(warning.VariableUnverified, fmt.Sprintf("warning: %s, whose author is not recorded, and %s: %s, and confirm it with %s",
				at, why, check, set))
		case use.IsRemoved:
			refusals = append(refusals, fmt.Sprintf("%s, which %s has removed, and %s\n  restore it with %s, or confirm the removal with "+
				"`skep env rm %s %s`", at, use.Operator, why, set, p.stack.Name, use.Variable))
		default:
			refusals = append(refusals, fmt.Sprintf("%s, which %s has set, and %s\n  %s, and adopt or replace it with %s",
				at, use.Operator, why, check, set))
		}
	}
	if len(refusals) == 0 {
		return nil
	}
	return fmt.Errorf("stack %s: the deployment would give an operator's variable the rights of an admin, so nothing was changed\n%s",
		p.stack.Name, strings.Join(refusals, "\n"))
}
