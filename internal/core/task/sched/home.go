package sched

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// OutageLimit is how long a task that is not protected waits for the node that holds its volumes.
const OutageLimit = time.Minute

// RebootLimit replaces OutageLimit for a task with implicit volumes. No user has said that it can do without its files, so
// it outlasts a slow reboot.
const RebootLimit = 10 * time.Minute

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
// volumes without a record, and for git jobs.
func (s *State) noteHome(t *api.Task) {
	if !model.Started(t) || t.GetSlot() == 0 {
		return
	}
	keeps := mountsData(t) || isGitJob(t) || stackname.FromLabel(t.GetServiceAnnotations()) != "" // its image may have a VOLUME
	if old := s.homes[slotOf(t)]; keeps && (old == nil || old.GetId() == t.GetId() || before(old, t)) {
		s.homes[slotOf(t)] = t
	}
}

// mountsData reports whether the spec of a task shows that it may have data on its node.
func mountsData(t *api.Task) bool {
	return volumespec.Stays(t.GetServiceAnnotations()) || slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return m.GetType() == api.Mount_VOLUME || m.GetType() == api.Mount_BIND
	})
}

func (s *State) forgetHome(t *api.Task) {
	if old := s.homes[slotOf(t)]; old != nil && old.GetId() == t.GetId() {
		delete(s.homes, slotOf(t))
	}
}

// Volumes sets the function that returns where a task has its data. Set again if its results may have changed, to retry
// pending tasks.
func (s *State) Volumes(locate func(*api.Task) volumes.Location, again bool) {
	s.locate = locate
	if again {
		s.tryAll()
	}
}

// home says which nodes a task may use because of its data.
type home struct {
	volumes.Location

	node *node // nil if there is none, or it is not in the swarm, as after a restore
	stay bool  // the task has the label skep.stay
	// patient is set if the task has implicit volumes, and may run on their node.
	patient bool
}

// home returns the home of a task, or nil if it has no data.
func (s *State) home(t *api.Task) *home {
	h := &home{stay: volumespec.Stays(t.GetServiceAnnotations())}
	if t.GetNodeId() != "" && t.GetStatus().GetState() != api.TaskState_PENDING {
		return nil
	}
	if s.locate != nil {
		h.Location = s.locate(t)
	}
	if t.GetNodeId() != "" || !volumes.MayBePinned(t) && !volumespec.HasNodeVolume(t.GetSpec()) { // only a hold concerns it
		if h.Held == "" {
			return nil
		}
		return &home{Location: volumes.Location{Held: h.Held}}
	}
	hasData := h.stay || volumespec.HasLocalVolume(t.GetSpec()) || h.Required && slices.ContainsFunc(h.Shared, volumes.IsDirectory)
	last, hasImplicit := s.homes[slotOf(t)], volumespec.HasImplicit(t.GetSpec())
	followsLast := hasImplicit || hasData && mountsData(last)
	if n := s.nodes[last.GetNodeId()]; n != nil && !h.Known && followsLast {
		h.NodeID, h.Hostname, h.Required = n.GetId(), model.NodeName(n.Node), h.Required || h.stay
	}
	h.node = s.nodes[h.NodeID]
	if h.NodeID == "" && !h.blocked() && len(h.Shared) == 0 {
		return nil
	}
	if hasImplicit && h.node != nil && !volumespec.OptsOutOfStay(t.GetServiceAnnotations()) {
		// If the node has changed rather than the service, the data moves to another node, and the task follows it.
		dataMoves := volumespec.MovesData(t.GetServiceAnnotations(), t.GetSpec()) && !constraint.Satisfies(h.node.Node, last.GetSpec())
		h.patient = h.node.GetSpec().GetAvailability() != api.NodeSpec_DRAIN && (dataMoves || constraint.Satisfies(h.node.Node, t.GetSpec()))
	}
	return h
}

// blocked reports whether the task may not start on any node for now.
func (h *home) blocked() bool { return h.Held != "" || h.Undecided != "" }

// away reports whether the node cannot be reached and may return, as opposed to refusing tasks.
func (h *home) away() bool {
	return h.node == nil || h.node.GetStatus().GetState() != api.NodeStatus_READY && h.node.GetSpec().GetAvailability() != api.NodeSpec_DRAIN
}

// accepts reports whether the node takes a task with a pipeline.
func (h *home) accepts(t *api.Task, pipe pipeline) bool {
	if h.node == nil || h.blocked() {
		return false
	}
	if volumespec.KeepsUntilMoved(h.node.Node, t.GetServiceAnnotations(), t.GetSpec()) && model.NodeReady(h.node.Node) {
		pipe = slices.DeleteFunc(slices.Clone(pipe), func(f filter) bool { return f.name == readyFilter })
	}
	return pipe.refusedBy(h.node) < 0
}

// filter rejects the nodes that the task may not use, and gives the reason's codes.
func (h *home) filter() (filter, []reason.Code) {
	only := func(why string, fits func(*node) bool) filter {
		return filter{"Stay", func(int) string { return why }, fits}
	}
	switch {
	case h.Held != "":
		return only(h.Held, func(*node) bool { return false }), []reason.Code{reason.VolumesHeld}
	case h.Undecided != "":
		const why = "a user must choose where its data is: see `skep status`"
		return only(why, func(*node) bool { return false }), []reason.Code{reason.VolumeUndecided}
	}
	why, codes := "its data is on node "+h.Hostname, []reason.Code(nil)
	switch {
	case !h.Required && h.away() && h.patient:
		why, codes = why+", which has ten minutes to return", []reason.Code{reason.VolumeNodeAway}
	case !h.Required && h.away():
		why, codes = why+", which has a minute to return", []reason.Code{reason.VolumeNodeAway}
	case h.node == nil:
		why += ", which is not in the swarm"
	case h.node.GetSpec().GetAvailability() == api.NodeSpec_DRAIN:
		why += ", which is drained"
	case h.node.GetSpec().GetAvailability() == api.NodeSpec_PAUSE:
		why += ", which is paused"
	}
	if h.stay {
		why += ", label " + volumespec.StayLabel
	}
	if h.Required {
		codes = []reason.Code{reason.VolumeNodeRequired}
	}
	return only(why, func(n *node) bool { return n == h.node }), codes
}

// avoidance rejects the nodes that have other data under the name of one of the task's volumes.
func (h *home) avoidance() filter {
	return filter{
		"Stay", plural("an older copy of its volume on %s, as `skep volume ls` shows: use one with `skep volume assign SERVICE NODE`, " +
			"or delete it with `skep volume rm --node NODE VOLUME`"),
		func(n *node) bool { return !slices.Contains(h.Avoid, n.GetId()) },
	}
}

// noteMounts indexes a task that holds resources by the data that it may share, or removes it from the index.
func (s *State) noteMounts(t *api.Task, present bool) {
	mayHaveData := volumespec.HasNodeVolume(t.GetSpec()) || volumes.MayBePinned(t)
	isGlobal := t.GetSlot() == 0 && t.GetJobIteration() == nil
	if !mayHaveData || isGlobal {
		return
	}
	for _, name := range append(volumes.Shared(t), volumes.Directories(t)...) {
		if present {
			add(s.mounting, name, t)
		} else {
			drop(s.mounting, name, t.GetId())
		}
	}
}

// forNewVolumes returns the node on which the other services that need a task's volumes can share them, or nil if it has
// no preference.
func (s *State) forNewVolumes(t *api.Task, h *home, pipe pipeline, own *node, now time.Time) *node {
	if n := s.beside(t, h.Shared, h.WithReplicas, pipe); n != nil || h.Peers == nil {
		return n
	}
	peers := h.Peers()
	if n := s.nodes[peers.NodeID]; n != nil && pipe.refusedBy(n) < 0 {
		return n
	}
	if n := s.beside(t, peers.Volumes, false, pipe); n != nil || len(peers.Constraints) == 0 {
		return n
	}
	fits := func(n *node) bool { return constraint.MatchAll(peers.Constraints, n.Node) }
	return s.choose(t, append(slices.Clone(pipe), filter{name: "Peers", fits: fits}), own, now)
}

// beside returns a node that accepts a task and on which a task of another service has one of some volumes, or nil. So
// the first tasks of services that are deployed together share a volume, although none has claimed it yet. With
// withReplicas, the tasks of its own service count too.
func (s *State) beside(t *api.Task, names []string, withReplicas bool, pipe pipeline) *node {
	var best *api.Task
	ownCounts := withReplicas || t.GetJobIteration() != nil
	for _, name := range s.sharing(names) {
		for _, other := range s.mounting[name] {
			n := s.nodes[other.GetNodeId()]
			counts := active(other) && (ownCounts || other.GetServiceId() != t.GetServiceId())
			isEarlier := best == nil || compareSlots(other, best) < 0
			if n != nil && counts && isEarlier && pipe.refusedBy(n) < 0 {
				best = other
			}
		}
	}
	return s.nodes[best.GetNodeId()]
}

// compareSlots orders tasks by slot, with those of jobs among the first replicas.
func compareSlots(a, b *api.Task) int {
	return cmp.Or(cmp.Compare(max(a.GetSlot(), 1), max(b.GetSlot(), 1)), cmp.Compare(a.GetId(), b.GetId()))
}

// sharing returns the names under which tasks are indexed that share some volumes or directories.
func (s *State) sharing(names []string) (list []string) {
	if !slices.ContainsFunc(names, volumes.IsDirectory) {
		return names
	}
	for name := range s.mounting {
		if volumes.SameData(name, names) {
			list = append(list, name)
		}
	}
	slices.Sort(list)
	return list
}

// awaited reports whether a task that is not protected should keep waiting for its home node.
func (s *State) awaited(h *home, now time.Time) bool {
	if h.node != nil && h.node.GetStatus().GetState() != api.NodeStatus_DOWN {
		return h.away() || h.patient // one that is away will soon be either ready or down
	}
	if !h.away() {
		return false
	}
	if _, ok := s.absent[h.NodeID]; !ok {
		s.absent[h.NodeID] = now
	}
	limit := OutageLimit
	if h.patient {
		limit = RebootLimit
	}
	end := s.absent[h.NodeID].Add(limit)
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
	switch h := s.home(t); {
	case h == nil:
	case h.blocked() || h.Required && h.NodeID != "" || h.patient && !h.away() || reason.OfTask(t).Has(reason.VolumeNodeAway):
		only, _ := h.filter()
		return slices.Insert(p, 0, only)
	case h.Required:
		return append(p, h.avoidance())
	}
	return p
}

// implicitVolumes rejects the nodes that would never renew the files of an implicit volume.
func implicitVolumes(t *api.Task) filter {
	if !volumespec.HasImplicit(t.GetSpec()) {
		return filter{}
	}
	why := plural("anonymous volumes that are kept need Skep " + feature.NewestVersion + ", which is missing on %s")
	return filter{"ImplicitVolumes", why, func(n *node) bool { return feature.KeepsImplicitVolumes(n.GetDescription()) }}
}
