package transfers

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/importpin"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// standIn returns a task like the next one of a slot on the target node, nil if its service is gone or a one-off command.
func standIn(s *store.Snapshot, t *skepv1.VolumeTransfer, slot *skepv1.Slot) *api.Task {
	service := volumes.Service(s, slot)
	if service == nil || workload.OneOffOf(service.GetSpec().GetAnnotations()) != "" {
		return nil
	}
	if importpin.Lost(s, service.GetSpec()) { // the target node replaces it
		service = model.Clone(service)
		service.Spec = adoptedspec.WithNode(service.GetSpec(), "")
	}
	task := orch.NewTask(service, s.Cluster(), slot.GetSlot(), t.GetToNodeId(), api.TaskState_RUNNING,
		t.GetId()+"/"+volumes.SlotName(slot), time.Time{})
	task.Status.State = api.TaskState_ASSIGNED
	if wanted := volumes.Wanted(s, slot); len(wanted) > 0 {
		task.Networks, task.Endpoint = wanted[0].GetNetworks(), wanted[0].GetEndpoint()
	}
	return task
}

// Arriving returns stand-ins for the tasks that will start on the target node of a transfer and are not there already.
func Arriving(s *store.Snapshot, t *skepv1.VolumeTransfer) []*api.Task {
	var list []*api.Task
	for _, slot := range t.GetSlots() {
		replicas := volumes.Service(s, slot).GetSpec().GetReplicated().GetReplicas()
		if t.GetFromNodeId() != t.GetToNodeId() && replicas > 0 && !volumes.ScaledDown(s, slot) {
			list = append(list, standIn(s, t, slot))
		}
	}
	return list
}

// Reservations returns the arriving tasks of all transfers in progress, but for the one with the ID except.
func Reservations(s *store.Snapshot, except string) []*api.Task {
	var list []*api.Task
	for _, t := range List(s.Whole()) {
		if Proceeding(t) && t.GetId() != except {
			list = append(list, Arriving(s.Whole(), t)...)
		}
	}
	return list
}

// CheckNode returns why a node cannot take part in a transfer or a backup now.
func CheckNode(n *api.Node) error {
	if err := feature.CheckNode(n); err != nil {
		return err
	}
	if n.GetStatus().GetState() != api.NodeStatus_READY {
		return model.Errorf(model.Unavailable, "node %s is not reachable", model.NodeName(n))
	}
	return nil
}

// followers returns the slots that will go where a transfer takes its volumes, although they have not started on them.
func followers(s *store.Snapshot, t *skepv1.VolumeTransfer) []*skepv1.Slot {
	if !HasSource(t) { // a restore after a loss is not held up by a job
		return nil
	}
	return slices.DeleteFunc(volumes.Followers(s, t.GetFromNodeId(), Names(t)), func(slot *skepv1.Slot) bool { return Involves(t, slot) })
}

// explainPinned explains why one of the stand-ins for a transfer, that of an imported service, cannot go to its target.
// It returns "" if the snapshot shows no such service.
func explainPinned(s *store.Snapshot, t *skepv1.VolumeTransfer, standIns []*api.Task) string {
	for _, task := range standIns {
		id, service := adoptedspec.Node(adoptedspec.OfTask(task)), s.Service(task.GetServiceId())
		excludesTarget := id == t.GetFromNodeId() || t.GetToNodeId() != "" && id != t.GetToNodeId()
		if id != "" && service != nil && excludesTarget {
			return importpin.Explain(s, service, t.GetToNodeId())
		}
	}
	return ""
}

// checkChoice refuses to choose among several nodes for an imported service whose node was removed. Only the user knows
// which one has its files.
func checkChoice(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	candidates := slices.DeleteFunc(slices.Collect(s.Whole().Nodes()), func(n *api.Node) bool { return !model.TakesTasks(n) })
	if t.GetToNodeId() != "" || len(candidates) < 2 {
		return nil
	}
	for _, slot := range t.GetSlots() {
		spec := volumes.Service(s, slot).GetSpec()
		paths, _ := importpin.Paths(spec.GetTask())
		if i := slices.IndexFunc(paths, hostpath.MayHoldData); i >= 0 && importpin.Lost(s, spec) {
			return model.Errorf(model.Precondition, "service %s also needs %s, and its node was removed: name the node that has it with --node",
				slot.GetService(), paths[i])
		}
	}
	return nil
}

// Place returns a node that accepts the tasks of all slots of a transfer: its target node if it has one, and otherwise the
// least loaded one that is not in avoid. scheduler is changed.
func Place(s *store.Snapshot, scheduler *sched.State, t *skepv1.VolumeTransfer, avoid []string) (*api.Node, error) {
	visible, s := s, s.Whole()
	noTaskFollows := len(t.GetSlots()) == 0 || t.GetFromNodeId() == "" && len(t.GetVolumes()) == 0 && len(t.GetDirectories()) > 0
	if to := s.Node(t.GetToNodeId()); to != nil && (noTaskFollows || t.GetToNodeId() == t.GetFromNodeId()) {
		return to, nil
	}
	var tasks []*api.Task
	for _, slot := range slices.Concat(t.GetSlots(), followers(s, t)) {
		if task := standIn(s, t, slot); task != nil {
			tasks = append(tasks, task)
		}
	}
	if err := checkChoice(visible, t); err != nil {
		return nil, err
	}
	scheduler.Reserve(Reservations(s, t.GetId()))
	id, why := scheduler.Together(tasks, func(id string) bool {
		if t.GetToNodeId() != "" {
			return id == t.GetToNodeId()
		}
		return id != t.GetFromNodeId() && feature.Supported(s.Node(id).GetDescription()) && !slices.Contains(avoid, id)
	})
	if id != "" {
		return s.Node(id), nil
	}
	switch pinned := explainPinned(visible, t, tasks); {
	case pinned != "":
		return nil, model.Errorf(model.Precondition, "%s", pinned)
	case IsFailover(t) && t.GetFromLost():
		return nil, model.Errorf(model.Precondition, "node %s has the standby copy, but does not accept the tasks: %s. "+
			"Change the constraints, reservations or team rules that exclude it, and try again", t.GetTo(), why)
	case t.GetToNodeId() != "":
		return nil, model.Errorf(model.Precondition, "node %s does not accept the tasks: %s", t.GetTo(), why)
	}
	for n := range s.Nodes() {
		if !feature.Supported(n.GetDescription()) && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE {
			why += "; " + CheckNode(n).Error()
			break
		}
	}
	return nil, model.Errorf(model.Precondition, "the tasks have nowhere to go: %s", why)
}

// NotEmptyError says that a restore would overwrite the files of a directory.
type NotEmptyError struct{ Path, Node string }

// Error implements error.
func (e NotEmptyError) Error() string { return e.Path + " on node " + e.Node + " is not empty" }
