package servicecmd

import (
	"context"
	"fmt"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// isStack reports whether a name is a stack's and no service's.
func isStack(ctx context.Context, a *cmdutil.App, name string) (bool, error) {
	d, _, err := a.Manager(ctx)
	if err != nil {
		return false, err
	}
	s, err := d.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil && !errdefs.IsNotFound(err) || err == nil && s.Service.Spec.Name == name {
		return false, nil // the service request reports the error
	}
	list, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(name)})
	if err != nil {
		return false, fmt.Errorf("list services: %w", err)
	}
	return len(list.Items) > 0, nil
}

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
			what := cmdutil.OrDash(planfmt.ShortDigests(planfmt.Steps(r.GetSteps())))
			if r.GetIncomplete() && !r.GetCurrent() {
				what += " (did not complete)"
			}
			rows = append(rows, []string{number, when, cmdutil.OrDash(model.CallerName(r.GetWho())), r.GetMessage(), what})
		}
		return printRevisions(a, rows)
	})
}
