package volumes

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Observe returns updated records for the slots of a service whose tasks do not run where recorded. It also creates
// records for tasks that started without a claim: on an older node, or before the swarm kept records.
func Observe(s *store.Snapshot, service *api.Service, now time.Time) []*skepv1.SlotVolumes {
	if service == nil || !Tracked(service.GetSpec()) {
		return nil
	}
	slots := make(map[uint64][]*api.Task)
	for t := range s.TasksByService(service.GetId()) {
		if model.Started(t) && s.Node(t.GetNodeId()) != nil {
			slots[t.GetSlot()] = append(slots[t.GetSlot()], t)
		}
	}
	var changed []*skepv1.SlotVolumes
	for _, slot := range slices.Sorted(maps.Keys(slots)) {
		tasks := slots[slot]
		slices.SortFunc(tasks, func(a, b *api.Task) int {
			return cmp.Or(createdAt(a).Compare(createdAt(b)), cmp.Compare(a.GetId(), b.GetId()))
		})
		stored := Find(s, model.NameOf(service), slot)
		if stored.GetHeld() != "" {
			continue
		}
		record := proto.CloneOf(stored)
		if stored == nil {
			record = &skepv1.SlotVolumes{Service: model.NameOf(service), Slot: slot}
		}
		belongTo(record, service)
		if stored == nil {
			moveTo(s, record, origin(tasks), now)
		}
		follow(s, record, tasks, now)
		if !proto.Equal(stored, record) {
			changed = append(changed, record)
		}
	}
	return changed
}

// origin returns the task that has the data of a slot without a record: the oldest that is still wanted, or else
// the newest.
func origin(tasks []*api.Task) *api.Task {
	if i := slices.IndexFunc(tasks, wanted); i >= 0 {
		return tasks[i]
	}
	return tasks[len(tasks)-1]
}

// follow moves a record to the newest task that runs or has completed on another node. While a task on the record's
// own node is still wanted, either of the two may continue, so the record only notes the second copy.
func follow(s *store.Snapshot, record *skepv1.SlotVolumes, tasks []*api.Task, now time.Time) {
	home := record.GetCurrent().GetNodeId()
	contested := slices.ContainsFunc(tasks, func(t *api.Task) bool { return t.GetNodeId() == home && wanted(t) })
	for _, t := range slices.Backward(tasks) {
		state := t.GetStatus().GetState()
		runs := state == api.TaskState_RUNNING && wanted(t) && !down(s.Node(t.GetNodeId()))
		newer := record.GetAfter() == nil || createdAt(t).After(record.GetAfter().AsTime())
		switch {
		case !runs && (state != api.TaskState_COMPLETE || !newer):
			continue
		case t.GetNodeId() == home:
		case contested:
			c := otherOn(s, record, t)
			if c.GetLeftAt() == nil {
				c.LeftAt = timestamppb.New(now)
			}
		default:
			moveTo(s, record, t, now)
		}
		return
	}
}

// otherOn returns the record's other copy on a task's node, and adds it if the node has not claimed it.
func otherOn(s *store.Snapshot, record *skepv1.SlotVolumes, t *api.Task) *skepv1.VolumeCopy {
	if c := other(record, t.GetNodeId()); c != nil {
		return c
	}
	node := s.Node(t.GetNodeId())
	c := newCopy(node)
	c.Volumes = mountedOn(t, node)
	addOther(record, c)
	return c
}

func moveTo(s *store.Snapshot, record *skepv1.SlotVolumes, t *api.Task, now time.Time) {
	c := otherOn(s, record, t)
	takeOther(record, c.GetNodeId())
	leave(record, now)
	use(record, c)
	record.After = t.GetMeta().GetCreatedAt()
}
