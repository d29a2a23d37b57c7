package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/sched"
	"github.com/skep-dev/skep/core/store"
)

// leftBehind says which tasks of a service run without the local volumes that were theirs, since
// those are on another node.
func leftBehind(s *store.Snapshot, service *api.Service) []string {
	var list []string
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() > api.TaskState_RUNNING || len(t.GetSpec().GetContainer().GetMounts()) == 0 {
			continue
		}
		left, ok := sched.LeftBehind(t, s.TasksByService(service.GetId()))
		if !ok {
			continue
		}
		if len(list) == MaxNamed {
			return append(list, "more tasks of service "+service.GetSpec().GetAnnotations().GetName()+" left volumes behind")
		}
		list = append(list, fmt.Sprintf("task %s.%d runs on %s, but its volume %s stayed on %s, so it started with an empty one; the service label skep.stay=true keeps tasks where their data is",
			service.GetSpec().GetAnnotations().GetName(), t.GetSlot(), model.NodeName(s.Node(t.GetNodeId())), FewOf(left.Volumes), cmp.Or(model.NodeName(s.Node(left.NodeID)), left.NodeID)))
	}
	slices.Sort(list)
	return list
}

// volumeProblems says which tasks left local volumes behind.
func volumeProblems(e *evaluation) []*skepv1.Problem {
	s := e.State
	var list []string
	for service := range s.Services() {
		list = append(list, leftBehind(s, service)...)
	}
	slices.Sort(list)
	if len(list) > maxGroups {
		list = append(list[:maxGroups], fmt.Sprintf("%d more tasks left volumes behind", len(list)-maxGroups))
	}
	return Type{"volume-left-behind", Impaired, OfServices}.Plain(list...)
}
