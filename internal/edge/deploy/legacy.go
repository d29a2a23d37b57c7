package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// legacyNote is shown with the progress of a wait that uses readLegacy.
const legacyNote = "note: the leader is older than Skep 0.17.0, so this wait relies on Docker's update status"

// readLegacy reads the progress of a service from a leader that stores no rollouts.
func (w *watch) readLegacy(ctx context.Context, d *client.Client) (*skepv1.RolloutProgress, error) {
	id := w.request.GetServiceId()
	s, err := d.ServiceInspect(ctx, id, client.ServiceInspectOptions{InsertDefaults: true})
	if err != nil {
		return nil, fmt.Errorf("inspect it: %w", err)
	}
	// All tasks are listed first, so that one created between the two calls does not count as old.
	all, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", id)})
	if err != nil {
		return nil, fmt.Errorf("list its tasks: %w", err)
	}
	current, err := d.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", id).Add("_up-to-date", "true")})
	if err != nil {
		return nil, fmt.Errorf("list its tasks: %w", err)
	}
	upToDate := make(map[string]bool, len(current.Items))
	for _, t := range current.Items {
		upToDate[t.ID] = true
	}
	p := convert.RolloutProgress(s.Service, current.Items, slices.DeleteFunc(all.Items, func(t swarm.Task) bool { return upToDate[t.ID] }))
	w.OwnsRollback = w.Changed || w.sawUpdate // in case the next leader stores rollouts
	if r := p.GetRollout(); !rollout.IsRollback(r) {
		w.sawUpdate = w.sawUpdate || rollout.Replacing(r)
	} else if w.OwnsRollback {
		r.Kind = rollout.AutomaticRollback // the status of a completed rollback does not say who began it
		p.Rollout, p.Next = &skepv1.Rollout{Phase: rollout.Failed}, r
	}
	return p, nil
}

// withoutLabelWarning drops the warning of an older leader about the label that markRunOnce has added to a service.
func withoutLabelWarning(s compose.Service, warnings []string) []string {
	_, own := s.Spec.Labels[workload.RunOnceLabel]
	return slices.DeleteFunc(warnings, func(text string) bool { return !own && strings.Contains(text, workload.RunOnceLabel) })
}
