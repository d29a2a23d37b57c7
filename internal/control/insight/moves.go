package insight

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
)

// moveNotes explains the tasks of a service that are to move, and its labels for rebalancing and affinity.
func moveNotes(s *store.Snapshot, service *api.Service, now time.Time) []string {
	var tasks []string
	for id, why := range preview.Waiting(s, service, now) {
		t := s.Task(id)
		if t == nil {
			continue
		}
		cause := "which " + orch.WhyLeave(s.Node(t.GetNodeId()))
		if target := workload.MoveTo(t); s.Node(target) != nil {
			cause = "for the less busy node " + model.NodeName(s.Node(target))
		} else if target != "" {
			cause = "for its affinity labels"
		}
		tasks = append(tasks, fmt.Sprintf("task %s is to leave node %s, %s: %s",
			model.SlotName(t), model.NodeName(s.Node(t.GetNodeId())), cause, why.Text))
	}
	rules := affinity.Of(s)
	for _, v := range rebalance.Violations(s, rules, service) {
		if workload.MoveTo(v.Task) == "" {
			tasks = append(tasks, fmt.Sprintf("task %s %s, and does not move, because %s", model.SlotName(v.Task), v.Text,
				cmp.Or(v.Fixed, "no other node accepts it")))
		}
	}
	slices.Sort(tasks)
	return slices.Concat(tasks[:min(len(tasks), health.MaxNamed)], rebalance.Notes(s, rules, service),
		partnerNote("runs only on nodes with ", rules[service.GetId()].With),
		partnerNote("never shares a node with ", rules[service.GetId()].Apart),
		affinity.Missing(service.GetSpec(), affinity.ExistsIn(s)))
}

func partnerNote(prefix string, partners []affinity.Partner) []string {
	var names []string
	for _, p := range partners {
		names = append(names, p.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return []string{prefix + strings.Join(names, " and ")}
}

// canaryNotes explains the tasks that run beside the others during a release, and what ends that.
func canaryNotes(s *store.Snapshot, service *api.Service) []string {
	var canaries, inactive []string
	for t := range s.TasksByService(service.GetId()) {
		switch {
		case t.GetDesiredState() > api.TaskState_RUNNING:
		case workload.IsCanary(t):
			canaries = append(canaries, model.TaskName(t))
		case workload.Inactive(t):
			inactive = append(inactive, model.TaskName(t))
		}
	}
	var list []string
	name := model.NameOf(service)
	if len(canaries) > 0 {
		list = append(list, fmt.Sprintf("canaries: %s; `skep promote %s` continues the update, and `skep rollback %[2]s` removes them",
			health.FewOf(canaries), name))
	}
	if len(inactive) > 0 {
		list = append(list, fmt.Sprintf(
			"the old tasks run without traffic for five minutes after the switch: %s; `skep rollback %s` switches back",
			health.FewOf(inactive), name))
	}
	return list
}
