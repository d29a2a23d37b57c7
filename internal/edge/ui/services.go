package ui

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

func servicesPage(v *view) []section {
	list, pager := paged(v, "page", worstFirst(v.overview.GetServices()))
	t := v.serviceTable(list, v.usage())
	t.Pager = pager
	return []section{card("services-card", "", t.block("services"))}
}

// healthOf returns the health model's view of a service.
func (v *view) healthOf(s *api.Service) *skepv1.ServiceOverview {
	list := v.overview.GetServices()
	if i := slices.IndexFunc(list, func(o *skepv1.ServiceOverview) bool { return o.GetId() == s.GetId() }); i >= 0 {
		return list[i]
	}
	return nil
}

func (v *view) serviceTable(list []*skepv1.ServiceOverview, used usage) table {
	t := table{
		Columns: []column{{"Name", names}, {"Status", status}, {Name: "Replicas"}, {"Image", names}, {Name: "CPU"}},
		Empty:   nothing("No services yet", "Run `skep deploy compose.yaml`, or deploy a compose file on the Stacks page."),
	}
	roomy := v.page.ID == "services"
	if roomy {
		t.Columns = append(t.Columns, column{"Memory", numeric}, column{"Reason", prosaic})
	}
	for _, o := range list {
		s := v.s.Service(o.GetId())
		cells := []cell{
			{linkTo("service", o.GetName())}, {v.serviceBadge(o)}, replicas(o), {imageSpan(imageOf(s))}, used.serviceCPU(o.GetName()),
		}
		if roomy {
			reason := ""
			if stateOf(o.GetHealth()) != Idle { // the badge says it all
				reason, _, _ = strings.Cut(lifecycle.WithoutLog(o.GetReason()), "\n")
			}
			cells = append(cells, used.serviceMemory(o.GetName()), prose(capitalized(reason)))
		}
		t.add(o.GetName(), cells...)
	}
	return t
}

func imageOf(s *api.Service) string { return s.GetSpec().GetTask().GetContainer().GetImage() }

// replicas shows how many tasks of a service run.
func replicas(o *skepv1.ServiceOverview) cell {
	switch {
	case o.GetDesired() == 0 && o.GetRunning() == 0 && (strings.HasSuffix(o.GetMode(), "job") || o.GetHealth() == health.Complete):
		return cell{dim("job")}
	case o.GetMode() == "global":
		return cell{text(ratio(o.GetRunning(), o.GetDesired())), dim(" global")}
	default:
		return cell{text(ratio(o.GetRunning(), o.GetDesired()))}
	}
}

// serviceBadge shows the health of a service, and what changes if it is changing.
func (v *view) serviceBadge(o *skepv1.ServiceOverview) span {
	b, s := healthBadge(o.GetHealth()), v.s.Service(o.GetId())
	if b.State == Idle && workload.Scheduled(s.GetSpec()) {
		b.Text = "Scheduled"
	}
	if b.State != Changing {
		return b
	}
	switch r := rollout.CurrentOf(v.s, s); {
	case rollout.Active(r) && rollout.HasCanaries(r):
		b.Text = "Canary"
	case model.IsJob(s.GetSpec()):
		b.Text = "Running"
	case rollout.Active(r) && rollout.IsRollback(r):
		b.Text = "Rolling back"
	case rollout.Active(r):
		p := health.ProgressOf(v.s, s, v.now)
		b.Text = fmt.Sprintf("Updating %d of %d", min(p.GetRunning(), p.GetWanted()), p.GetWanted())
	case o.GetRunning() < o.GetDesired():
		b.Text = "Starting"
	}
	return b
}
