package transfers

import (
	"path"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// Gather sets the slots of a transfer to those that use its volumes on the source node, after the first. For a move or a
// failover, it also adds the other volumes of those slots. It returns why they cannot all take part.
func Gather(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	return NewGatherer(s).Gather(t)
}

// Gatherer gathers many transfers in one snapshot, and lists its volumes once. The snapshot must not change meanwhile.
type Gatherer struct {
	s *store.Snapshot
	// byNode are the slots by the ID of the node of their current copy; nil until they are needed.
	byNode map[string][]*skepv1.SlotVolumes
}

// NewGatherer returns the Gatherer of a snapshot, whatever its scope.
func NewGatherer(s *store.Snapshot) *Gatherer { return &Gatherer{s: s.Whole()} }

func (g *Gatherer) slotsOn(nodeID string) []*skepv1.SlotVolumes {
	if g.byNode == nil {
		g.byNode = map[string][]*skepv1.SlotVolumes{}
		for _, r := range volumes.List(g.s, "") {
			id := r.GetCurrent().GetNodeId()
			g.byNode[id] = append(g.byNode[id], r)
		}
	}
	return g.byNode[nodeID]
}

// Gather is like the function Gather.
func (g *Gatherer) Gather(t *skepv1.VolumeTransfer) error {
	if t.GetFromNodeId() == "" || len(t.GetSlots()) == 0 {
		return nil
	}
	s, there := g.s, g.slotsOn(t.GetFromNodeId())
	var members []*skepv1.SlotVolumes
	if len(t.GetDirectories()) == 0 { // otherwise the caller has added the slots that share those
		t.Slots = t.GetSlots()[:1]
	}
	for grown := true; grown; {
		grown = false
		for _, r := range there {
			shares := slices.ContainsFunc(t.GetVolumes(), func(v *skepv1.TransferredVolume) bool { return volumes.Has(r.GetCurrent(), v.GetName()) })
			if slices.Contains(members, r) || !shares && !Involves(t, r) {
				continue
			}
			members, grown = append(members, r), true
			if !Involves(t, r) {
				t.Slots = append(t.Slots, volumes.SlotOf(r))
			}
			if err := addVolumes(t, r); err != nil {
				return err
			}
		}
	}
	for _, r := range members {
		if err := checkMember(s, t, r); err != nil {
			return err
		}
	}
	return checkOutsiders(s, t)
}

func addVolumes(t *skepv1.VolumeTransfer, r *skepv1.SlotVolumes) error {
	for _, v := range r.GetCurrent().GetVolumes() {
		switch {
		case slices.Contains(Names(t), v.GetName()):
		case Relocates(t):
			t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: v.GetName(), OldId: v.GetId()})
		case t.GetToNodeId() != t.GetFromNodeId():
			return model.Errorf(model.Precondition, "%s also uses volume %s on node %s, which would stay behind: "+
				"choose that node, or give the volume up with `skep volume release %[1]s`", volumes.SlotName(r), v.GetName(), t.GetFrom())
		}
	}
	return nil
}

// checkMember returns why a slot cannot follow the volumes of a transfer to another node.
func checkMember(s *store.Snapshot, t *skepv1.VolumeTransfer, r *skepv1.SlotVolumes) error {
	spec, slot := volumes.Service(s, r).GetSpec(), volumes.SlotName(r)
	switch {
	case !Relocates(t):
		return nil
	case r.GetCurrent().GetLost() && HasSource(t):
		return model.Errorf(model.Precondition, "the volumes of %s were deleted or replaced on node %s: `skep explain %s` says what to do",
			slot, t.GetFrom(), r.GetService())
	}
	task := &api.Task{Spec: spec.GetTask(), ServiceAnnotations: spec.GetAnnotations(), Slot: r.GetSlot(), ServiceId: r.GetServiceId()}
	here, there := expand(task, s.Node(t.GetFromNodeId())), expand(task, s.Node(t.GetToNodeId()))
	// The directories of an imported service are copied by hand, before `skep pin`.
	isAdopted := spec.GetAnnotations().GetLabels()[adoptedspec.Label] != ""
	keepsDirectories := r.GetProtected() && t.GetKind() == skepv1.VolumeTransfer_MOVE && !isAdopted
	for i, m := range here {
		switch {
		case m.GetType() == api.Mount_BIND && !m.GetReadonly() && r.GetStay(), keepsDirectories && hostdirs.IsWritten(m):
			return model.Errorf(model.Precondition, "%s writes to the directory %s of node %s, and bind mounts cannot move: use a volume",
				slot, m.GetSource(), t.GetFrom())
		case m.GetType() == api.Mount_BIND && slices.Contains(volumespec.HostDirs(spec.GetAnnotations().GetLabels()), path.Clean(m.GetSource())):
			return model.Errorf(model.Precondition, "%s reads the directory %s of node %s, and bind mounts cannot move: use a volume",
				slot, m.GetSource(), t.GetFrom())
		case !volumespec.IsNodeVolume(m):
		case t.GetToNodeId() != "" && i < len(there) && there[i].GetSource() != m.GetSource():
			return model.Errorf(model.Precondition, "%s would look for volume %s on node %s, not %s: take the node out of the name's template",
				slot, there[i].GetSource(), t.GetTo(), m.GetSource())
		}
	}
	return nil
}

// expand returns the mounts of a task as a node, which may be nil, sees them.
func expand(t *api.Task, n *api.Node) []*api.Mount {
	if t.GetSpec().GetContainer() == nil {
		return nil
	}
	spec, _ := lifecycle.Expand(t, volumes.TemplateNode(n)) // its node rejects a task that does not expand
	return spec.GetMounts()
}

// checkOutsiders returns an error if a task that has no volume record mounts the old copy.
func checkOutsiders(s *store.Snapshot, t *skepv1.VolumeTransfer) error {
	if !HasSource(t) {
		return nil
	}
	names := Names(t)
	for task := range s.TasksByNode(t.GetFromNodeId()) {
		if !volumes.MayMount(task.GetSpec(), names...) {
			continue
		}
		slot := &skepv1.Slot{Service: task.GetServiceAnnotations().GetName(), Slot: task.GetSlot()}
		spec := s.Service(task.GetServiceId()).GetSpec()
		isActive := task.GetDesiredState() <= api.TaskState_COMPLETE && model.HoldsResources(task)
		followsData := volumes.Tracked(spec) && !model.Started(task)
		if !isActive || Involves(t, slot) || model.IsJob(spec) || followsData {
			continue
		}
		for _, m := range expand(task, s.Node(t.GetFromNodeId())) {
			if m.GetType() == api.Mount_VOLUME && slices.Contains(names, m.GetSource()) {
				return model.Errorf(model.Precondition, "task %s also mounts volume %s, and cannot follow it, because it is global or its "+
					"use is not recorded: stop that service first", model.SlotName(task), m.GetSource())
			}
		}
	}
	return nil
}
