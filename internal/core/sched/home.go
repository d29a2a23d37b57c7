package sched

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// OutageLimit is how long a task without the label skep.stay waits for the node that holds its volumes.
const OutageLimit = time.Minute

// slot identifies one replica of a service.
type slot struct {
	service string
	number  uint64
}

func slotOf(t *api.Task) slot { return slot{t.GetServiceId(), t.GetSlot()} }

// before orders the tasks of a slot by creation time.
func before(a, b *api.Task) bool {
	return cmp.Or(a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime()), cmp.Compare(a.GetId(), b.GetId())) < 0
}

// noteHome records the newest started task of a slot, if it may have left data on its node. This is the fallback for
// slots without a volume record.
func (s *State) noteHome(t *api.Task) {
	if !model.Started(t) || t.GetSlot() == 0 {
		return
	}
	keeps := model.Stays(t.GetServiceAnnotations()) || slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return m.GetType() == api.Mount_VOLUME || m.GetType() == api.Mount_BIND
	})
	if old := s.homes[slotOf(t)]; keeps && (old == nil || old.GetId() == t.GetId() || before(old, t)) {
		s.homes[slotOf(t)] = t
	}
}

func (s *State) forgetHome(t *api.Task) {
	if old := s.homes[slotOf(t)]; old != nil && old.GetId() == t.GetId() {
		delete(s.homes, slotOf(t))
	}
}

// Volumes sets the function that returns a slot's volume record, or nil if it has none. Set again if records have
// changed, to retry pending tasks.
func (s *State) Volumes(find func(service string, slot uint64) *skepv1.SlotVolumes, again bool) {
	if s.record = find; again {
		s.tryAll()
	}
}

// home is the node that holds the data of a task's slot.
type home struct {
	id, name string
	node     *node  // nil if it is not in the swarm, as after a restore
	stay     bool   // the task is pinned to this node
	held     string // why the slot may not have a task on any node for now
}

// home returns the home of a task, nil if it has none: nothing ran in its slot yet, or the slot was released.
func (s *State) home(t *api.Task) *home {
	stay := model.Stays(t.GetServiceAnnotations())
	if t.GetNodeId() != "" || !stay && !model.HasLocalVolume(t.GetSpec()) {
		return nil
	}
	var record *skepv1.SlotVolumes
	if s.record != nil {
		record = s.record(t.GetServiceAnnotations().GetName(), t.GetSlot())
	}
	switch c := volumes.CopyFor(record, t); {
	case record.GetHeld() != "":
		return &home{stay: true, held: record.GetHeld()}
	case c != nil:
		return &home{id: c.GetNodeId(), name: c.GetHostname(), node: s.nodes[c.GetNodeId()], stay: stay}
	case record != nil:
		return nil
	}
	if n := s.nodes[s.homes[slotOf(t)].GetNodeId()]; n != nil {
		return &home{id: n.GetId(), name: model.NodeName(n.Node), node: n, stay: stay}
	}
	return nil
}

// away reports whether the node cannot be reached and may return, as opposed to refusing tasks.
func (h *home) away() bool {
	return h.node == nil || h.node.GetStatus().GetState() != api.NodeStatus_READY && h.node.GetSpec().GetAvailability() != api.NodeSpec_DRAIN
}

// accepts reports whether the node takes a task with a pipeline.
func (h *home) accepts(t *api.Task, pipe pipeline) bool {
	if h.node == nil {
		return false
	}
	if model.KeepsUntilMoved(h.node.Node, t.GetServiceAnnotations()) && h.node.GetStatus().GetState() == api.NodeStatus_READY {
		pipe = slices.DeleteFunc(slices.Clone(pipe), func(f filter) bool { return f.name == readyFilter })
	}
	return pipe.refusedBy(h.node) < 0
}

// filter rejects all other nodes.
func (h *home) filter() filter {
	if h.held != "" {
		return filter{"Stay", func(int) string { return h.held }, func(*node) bool { return false }}
	}
	why := "its data is on node " + h.name
	switch {
	case !h.stay && h.away():
		why += ", which has a minute to return"
	case h.node == nil:
		why += ", which is not in the swarm"
	case h.node.GetSpec().GetAvailability() == api.NodeSpec_DRAIN:
		why += ", which is drained"
	case h.node.GetSpec().GetAvailability() == api.NodeSpec_PAUSE:
		why += ", which is paused"
	}
	if h.stay {
		why += ", label " + model.StayLabel
	}
	return filter{"Stay", func(int) string { return why }, func(n *node) bool { return n == h.node }}
}

// codes returns the reasons that correspond to the text of filter.
func (h *home) codes() []reason.Code {
	switch {
	case h.held != "":
		return []reason.Code{reason.VolumesHeld}
	case !h.stay && h.away():
		return []reason.Code{reason.VolumeNodeAway}
	default:
		return nil
	}
}

// awaited reports whether a task without the label skep.stay should keep waiting for its unreachable home node.
func (s *State) awaited(h *home, now time.Time) bool {
	if h.node != nil && h.node.GetStatus().GetState() != api.NodeStatus_DOWN {
		return true // it will soon be either ready or down
	}
	if _, ok := s.absent[h.id]; !ok {
		s.absent[h.id] = now
	}
	end := s.absent[h.id].Add(OutageLimit)
	if !end.After(now) {
		return false
	}
	s.wake = model.Earlier(s.wake, end)
	return true
}

// Wake returns when Expire should be called; zero for never.
func (s *State) Wake() time.Time { return s.wake }

// Expire schedules a retry of pending tasks, whose wait for a node may have timed out.
func (s *State) Expire() {
	s.wake = time.Time{}
	s.tryAll()
}

// pipeline is like newPipeline, but adds a filter for the home node that a pending task is bound to.
func (s *State) pipeline(t *api.Task) pipeline {
	p := s.newPipeline(t)
	if h := s.home(t); h != nil && (h.stay || reason.OfTask(t).Has(reason.VolumeNodeAway)) {
		return slices.Insert(p, 0, h.filter())
	}
	return p
}
