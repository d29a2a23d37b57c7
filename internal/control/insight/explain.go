package insight

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/defaults"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/features/quotas"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// maxExplained limits the tasks in one explanation; the newest are the most informative.
const maxExplained = 500

// Explain explains a service's tasks, or one task, in one snapshot. observed may be nil.
func Explain(s *store.Snapshot, typed string, observed *skepv1.Observations) (*skepv1.ExplainResponse, error) {
	service, task, err := txn.FindServiceOrTask(s, typed)
	if err != nil {
		return nil, err
	}
	resp := new(skepv1.ExplainResponse)
	var tasks []*api.Task
	if task != nil {
		tasks = []*api.Task{task}
		service = s.Service(task.GetServiceId())
	} else {
		tasks = slices.Collect(s.TasksByService(service.GetId()))
	}
	resp.ServiceId, resp.ServiceName = service.GetId(), service.GetSpec().GetAnnotations().GetName()
	slices.SortFunc(tasks, byInterest)
	if len(tasks) > maxExplained {
		resp.Notes = append(resp.Notes, fmt.Sprintf("%d more tasks are not shown", len(tasks)-maxExplained))
		tasks = tasks[:maxExplained]
	}
	refuse := preview.Refusals(s)
	lacking := make(map[string]bool) // nodes that a pending task cannot use because the host lacks a feature
	for _, t := range tasks {
		e := explain(s, t)
		if waiting(t) {
			e.Refusals = refuse(t)
		}
		for _, r := range e.GetRefusals() {
			for _, id := range r.GetNodeIds() {
				lacking[id] = lacking[id] || r.GetFilter() == sched.KernelFilter
			}
		}
		resp.Tasks = append(resp.Tasks, e)
	}
	if service != nil {
		resp.Notes = append(notes(s, service, lacking, observed), resp.Notes...)
	}
	return resp, nil
}

// byInterest puts tasks that should run first, by slot, and then the newest.
func byInterest(a, b *api.Task) int {
	rank := func(t *api.Task) int {
		if t.GetDesiredState() <= api.TaskState_COMPLETE {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.GetSlot(), b.GetSlot()),
		b.GetStatus().GetTimestamp().AsTime().Compare(a.GetStatus().GetTimestamp().AsTime()), cmp.Compare(a.GetId(), b.GetId()))
}

func explain(s *store.Snapshot, t *api.Task) *skepv1.TaskExplanation {
	message := t.GetStatus().GetMessage()
	if s.Node(t.GetNodeId()).GetStatus().GetState() == api.NodeStatus_DOWN && !model.Terminal(t.GetStatus().GetState()) {
		message = "its node is down, so this is only the last known state"
	}
	return &skepv1.TaskExplanation{
		TaskId: t.GetId(), Name: model.TaskName(t), NodeId: t.GetNodeId(), NodeName: s.Node(t.GetNodeId()).GetDescription().GetHostname(),
		State: model.StateName(t.GetStatus().GetState()), DesiredState: model.StateName(t.GetDesiredState()),
		Message: message, Error: t.GetStatus().GetErr(), Since: t.GetStatus().GetTimestamp(),
	}
}

// waiting reports whether a task is to run but has no confirmed node yet.
func waiting(t *api.Task) bool {
	return t.GetStatus().GetState() < api.TaskState_ASSIGNED && t.GetDesiredState() <= api.TaskState_COMPLETE
}

// notes returns notes about a service, most important first. The nodes in lacking cannot run its tasks because
// their hosts lack a feature.
func notes(s *store.Snapshot, service *api.Service, lacking map[string]bool, observed *skepv1.Observations) []string {
	list := health.Notes(health.Input{State: s, Observed: observed}, service, nowOf(observed))
	return slices.Concat(list, canaryNotes(s, service), moveNotes(s, service, nowOf(observed)),
		jobs.Notes(s, service), autoupdate.Notes(s, service, nowOf(observed)),
		quotas.Notes(s, service), defaults.Notes(s, service), policies.Notes(s, service),
		routeNotes(s, service), machineNotes(s, service, lacking))
}

// machineNotes lists the features missing on the hosts that run a service's tasks, and on those rejected for them.
// For a service in the routing mesh, it also lists what keeps any node from serving its ports.
func machineNotes(s *store.Snapshot, service *api.Service, lacking map[string]bool) []string {
	nodes := make(map[string]bool)
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() <= api.TaskState_COMPLETE && t.GetNodeId() != "" {
			nodes[t.GetNodeId()] = true
		}
	}
	meshed := slices.ContainsFunc(service.GetSpec().GetEndpoint().GetPorts(),
		func(p *api.PortConfig) bool { return p.GetPublishMode() == api.PortConfig_INGRESS })
	var lacks health.Groups
	for n := range s.Nodes() {
		for _, l := range nodespec.Lacks(n.GetDescription()) {
			if l.Name == backups.LacksRestic && !backups.Labeled(service) && backups.AllTarget(s) == nil {
				continue
			}
			if nodes[n.GetId()] || lacking[n.GetId()] && l.OfTasks() ||
				meshed && (l.Name == nodespec.LacksFirewall || l.Name == nodespec.LacksPorts) {
				lacks.Add(l.Text, model.NodeName(n), time.Time{})
			}
		}
	}
	var list []string
	if left := lacks.Each(func(text string, names []string) { list = append(list, health.FewOf(names)+": "+text) }); left > 0 {
		list = append(list, fmt.Sprintf("%d more problems of this kind", left))
	}
	return list
}
