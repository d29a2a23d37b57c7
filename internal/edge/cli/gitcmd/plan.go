package gitcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// showPlan waits for the plan that info has requested and prints it. It fails if the commit cannot be deployed.
func showPlan(ctx context.Context, a *cmdutil.App, info *skepv1.GitInfo) error {
	info, err := awaitPlan(ctx, a, info)
	if err != nil {
		return err
	}
	printPlan(a, info)
	return errors.Join(a.PrintResponse(info, nil), planError(info))
}

// planError says why the last plan of a stack has failed, or is nil.
func planError(info *skepv1.GitInfo) error {
	switch stack, plan := info.GetSource().GetStack(), info.GetStatus().GetPlan(); {
	case plan.GetCommit() == nil:
		return fmt.Errorf("stack %s cannot read its branch: %s", stack, plan.GetError())
	case plan.GetError() != "":
		return fmt.Errorf("commit %s of stack %s cannot be deployed: %s", gitsource.ShortID(plan.GetCommit()), stack, plan.GetError())
	}
	return nil
}

// printPlan prints the last plan of a stack, without its error.
func printPlan(a *cmdutil.App, info *skepv1.GitInfo) {
	plan := info.GetStatus().GetPlan()
	if plan.GetText() == "" {
		return
	}
	list := warning.FromProto(plan.GetWarnings())
	a.Infof("plan for %s:\n%s", gitsource.Message(plan.GetCommit()), strings.TrimSpace(plan.GetText()+"\n"+warning.Lines(list)))
	if info.GetHold() && slices.ContainsFunc(list, warning.Warning.NeedsConsent) {
		a.Infof("this commit needs consent, so it is held until you accept it")
	}
	if missing := missingGrants(info); len(missing) > 0 {
		a.Infof("the stack needs:")
		for _, g := range missing {
			a.Infof("  %s", grants.Command(g))
		}
	}
}

// missingGrants returns the grants that the last plan lists. The job reads untrusted files, so those for another stack
// are dropped.
func missingGrants(info *skepv1.GitInfo) []*skepv1.StackGrant {
	return slices.DeleteFunc(slices.Clone(info.GetStatus().GetPlan().GetMissingGrants()), func(g *skepv1.StackGrant) bool {
		return g.GetStack() != info.GetSource().GetStack()
	})
}
