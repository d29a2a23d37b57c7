package transfers

import (
	"iter"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// Leaving reports whether the data of a slot moves off its node, as in a drain. The record may be nil.
func Leaving(s *store.Snapshot, record *skepv1.SlotVolumes) bool {
	return Leaves(s, s.Node(record.GetCurrent().GetNodeId()), record)
}

// Leaves is Leaving for a version of the slot's node that need not be stored.
func Leaves(s *store.Snapshot, n *api.Node, record *skepv1.SlotVolumes) bool {
	spec := volumes.Service(s, record).GetSpec()
	return volumespec.MovesData(spec.GetAnnotations(), spec.GetTask()) && mustLeave(s, n, record) && !IsIdle(s, record)
}

// mustLeave reports whether a node is drained, or no longer meets the constraints of a replica's last task there.
func mustLeave(s *store.Snapshot, n *api.Node, slot volumes.Slot) bool {
	if n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN {
		return true
	}
	service := volumes.Service(s, slot)
	if !isConstrained(service.GetSpec()) {
		return false
	}
	there := slices.DeleteFunc(volumes.Tasks(s, slot), func(t *api.Task) bool { return t.GetNodeId() != n.GetId() })
	byAge := func(a, b *api.Task) int {
		return a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime())
	}
	return len(there) > 0 && orch.ViolatesConstraints(n, service, slices.MaxFunc(there, byAge))
}

func isConstrained(spec *api.ServiceSpec) bool {
	return spec.GetReplicated() != nil && len(spec.GetTask().GetPlacement().GetConstraints()) > 0
}

// IsIdle reports whether a drain leaves a slot's implicit volumes behind: scaling has removed the slot, or the node is
// down, so that its task starts elsewhere. A service whose labels guard its data has no such slots.
func IsIdle(s *store.Snapshot, record *skepv1.SlotVolumes) bool {
	isDown := s.Node(record.GetCurrent().GetNodeId()).GetStatus().GetState() == api.NodeStatus_DOWN
	return !volumespec.GuardsData(volumes.Service(s, record).GetSpec().GetAnnotations()) && (isDown || volumes.Surplus(s, record))
}

// Drain is a slot whose data is to leave a node that is drained, or no longer meets its constraints.
type Drain struct {
	Record *skepv1.SlotVolumes
	// Last is its transfer in progress, or the failure of its last move for a drain. It may be nil.
	Last *skepv1.VolumeTransfer
	// Wait is why no move may begin now; "" if one may.
	Wait string
}

// Drains returns the slots whose data is to leave their nodes. One slot of a service moves at a time, and the next when
// its task is ready.
func Drains(s *store.Snapshot) []Drain { return DrainsOf(s, s.Services()) }

// DrainsOf is Drains for some services.
func DrainsOf(s *store.Snapshot, services iter.Seq[*api.Service]) []Drain {
	drained := false
	for n := range s.Nodes() {
		drained = drained || n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN
	}
	var names []string
	for service := range services {
		if spec := service.GetSpec(); (drained || isConstrained(spec)) && volumespec.MovesData(spec.GetAnnotations(), spec.GetTask()) {
			names = append(names, model.NameOf(service))
		}
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(names)
	var records []*skepv1.SlotVolumes
	for _, name := range names {
		records = append(records, volumes.List(s, name)...)
	}
	var list []Drain
	all := List(s.Whole())
	for _, record := range records {
		if !Leaving(s, record) {
			continue
		}
		d := Drain{Record: record}
		t := Last(all, record)
		isFailedDrain := t.GetDrain() && t.GetStep() == skepv1.VolumeTransfer_FAILED && !t.GetCanceled()
		if t != nil && (!Ended(t) || isFailedDrain) {
			d.Last = t
		}
		if i := slices.IndexFunc(all, func(t *skepv1.VolumeTransfer) bool { return occupies(t, record) }); i >= 0 {
			d.Wait = "it waits for the " + Title(all[i])
		}
		switch {
		case d.Last != nil && !Ended(d.Last):
			d.Wait = Title(d.Last) + ": " + State(d.Last)
		case record.GetHeld() != "":
			d.Wait = record.GetHeld()
		case !model.NodeReady(s.Node(record.GetCurrent().GetNodeId())):
			d.Wait = "its data cannot move while node " + record.GetCurrent().GetHostname() + " is down"
		}
		list = append(list, d)
	}
	return list
}

// occupies reports whether a transfer keeps another slot of the same service from moving.
func occupies(t *skepv1.VolumeTransfer, slot volumes.Slot) bool {
	return (!Ended(t) || Starting(t)) && !Involves(t, slot) &&
		slices.ContainsFunc(t.GetSlots(), func(o *skepv1.Slot) bool { return strings.EqualFold(o.GetService(), slot.GetService()) })
}

// Starting reports whether a transfer has switched, and its tasks have not been ready since.
func Starting(t *skepv1.VolumeTransfer) bool {
	return t.GetStep() == skepv1.VolumeTransfer_DONE && t.GetRanAt() == nil
}

// Failure returns why the last move of a slot failed, or "" if it has none or another is in progress.
func (d Drain) Failure() string {
	if d.Last.GetStep() != skepv1.VolumeTransfer_FAILED {
		return ""
	}
	return "its data cannot move: " + d.Last.GetError()
}

// isStillDue reports whether the source of a drain's move still has to be left.
func isStillDue(s *store.Snapshot, from *api.Node, t *skepv1.VolumeTransfer) bool {
	return slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool { return mustLeave(s, from, slot) })
}
