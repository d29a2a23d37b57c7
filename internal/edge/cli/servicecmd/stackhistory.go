package servicecmd

import (
	"context"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func stackHistory(ctx context.Context, a *cmdutil.App, stack string) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).StackHistory, stack), func(list *skepv1.ListStackRevisionsResponse) error {
		if len(list.GetRevisions()) == 0 {
			a.Infof("stack %s has no history yet: it starts with the next change", stack)
			return nil
		}
		rows := make([][]string, 0, len(list.GetRevisions()))
		for _, r := range list.GetRevisions() {
			number := strconv.FormatUint(r.GetNumber(), 10)
			if r.GetCurrent() {
				number += " *"
			}
			when := "-"
			if r.GetAt() != nil {
				when = cmdutil.Ago(r.GetAt().AsTime())
			}
			what := cmdutil.OrDash(planfmt.RevisionSteps(r.GetSteps(), r.GetMessage()))
			if r.GetIncomplete() && !r.GetCurrent() {
				what += " (did not complete)"
			} else if r.GetUnstable() {
				what += " (unstable)"
			}
			rows = append(rows, []string{number, r.GetMessage(), when, cmdutil.OrDash(model.CallerName(r.GetWho())), what})
		}
		return printRevisions(a, rows)
	})
}
