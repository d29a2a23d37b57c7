package orch

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides when a slot switches from its old task to the new one: never before the new task is prepared, that
// is, has a node, its image and its secrets.

// startsFirst reports whether a new task starts while the old one of its slot runs.
func (w *work) startsFirst(fresh *item) bool {
	return w.startFirst() && workload.Replaces(fresh.Task) == ""
}

// replace adds a task of the target revision to a slot, and stops all tasks except the one that is serving.
func (w *work) replace(s *slot, startFirst bool) {
	serving := s.serving()
	for _, i := range s.live() {
		if i != serving || w.stopsAtOnce(i) {
			w.stop(s, i, workload.StoppedForUpdate)
		}
	}
	if startFirst && serving != nil && serving.live() {
		fresh := w.add(s).Task
		model.SetTaskLabel(fresh, workload.StartsBesideLabel, serving.GetId())
		if w.config().GetOrder() != api.UpdateConfig_START_FIRST {
			model.SetTaskLabel(fresh, workload.OptionalOverlapLabel, "true")
		}
		return
	}
	w.stopOthers(s, w.create(s))
}

// stopOthers stops the other tasks of a slot, each once keep can take over from it.
func (w *work) stopOthers(s *slot, keep *item) {
	for _, i := range s.live() {
		switch {
		case i == keep:
		case !w.dirty(i) || w.dirty(keep) || w.stopsAtOnce(i):
			w.stop(s, i, workload.StoppedForUpdate)
		case w.wrongOrder(s, keep, i):
			first := !w.startsFirst(keep) || besideAnother(keep, i) // a held task can be scheduled onto the old task's resources
			if w.discard(s, keep); !w.paused() {
				w.replace(s, first)
			}
			return
		case w.preparedOnFaultyNode(keep) && w.keepsRunning(i):
			if !w.paused() && w.due(w.changed(keep).Add(faultyNodeWait)) {
				w.discard(s, keep)
				w.replace(s, false)
				return
			}
		case w.takesOver(s, keep, i):
			if keep.heldBack() && w.serves(i) && !w.mayStopFirst(s) {
				w.discard(s, keep) // which frees its place in the batch for a slot that is down
				return
			}
			w.stop(s, i, workload.StoppedForUpdate)
		}
	}
}

// wrongOrder reports whether the new task of a slot was created for circumstances that have changed, so that it would stop
// an old task needlessly or wait for it forever.
func (w *work) wrongOrder(s *slot, fresh, old *item) bool {
	if !w.startsFirst(fresh) && fresh.heldBack() { // the old task did not serve when the new one was created
		return w.serves(old) && !fresh.stopped() && w.updatesStartFirst()
	}
	deadlocked := old == s.serving() && besideAnother(fresh, old)
	return deadlocked || w.startsFirst(fresh) && w.blocksSuccessor(s, old, fresh)
}

// updatesStartFirst reports whether a start-first update is in progress, and has not fallen back to stop-first.
func (w *work) updatesStartFirst() bool {
	return w.updating() && w.startFirst() && w.rollout.GetStopFirst() == skepv1.Rollout_STOP_FIRST_UNSPECIFIED
}

// besideAnother reports whether a writer was to start beside another task than old, which has since returned with its
// node. That node would hold it until old stops, while old waits for it to run.
func besideAnother(fresh, old *item) bool {
	beside := workload.StartsBeside(fresh.Task)
	namesAnother := beside != "" && beside != old.GetId()
	return namesAnother && volumespec.HasWritableMount(fresh.GetSpec()) && fresh.GetStatus().GetState() < api.TaskState_STARTING
}

// takesOver reports whether the old task of a slot may stop in favour of the new one.
func (w *work) takesOver(s *slot, fresh, old *item) bool {
	state := fresh.GetStatus().GetState()
	switch {
	case w.awaitsRouting(fresh): // a node may still route only to the old task
		return false
	case w.startsFirst(fresh) && !w.paused():
		return state == api.TaskState_RUNNING
	case w.startsFirst(fresh):
		return w.proven(s, fresh, old)
	case old.GetStatus().GetState() < api.TaskState_STARTING: // it has never served
		return true
	case fresh.GetDesiredState() >= api.TaskState_RUNNING: // it was started while the old task's node was down
		return w.proven(s, fresh, old)
	case state == api.TaskState_NEW: // the old task may hold the last address of a network
		return lacksAddress(fresh, old)
	default:
		return state == api.TaskState_READY && w.delayOver(s, fresh)
	}
}

// lacksAddress reports whether a new task waits for an address in a full network of which the old one has one.
func lacksAddress(fresh, old *item) bool {
	why := reason.OfTask(fresh.Task)
	return why.Has(reason.NoFreeAddress) &&
		slices.ContainsFunc(old.GetNetworks(), func(a *api.NetworkAttachment) bool { return model.NameOf(a.GetNetwork()) == why.Subject })
}

// strandedAfter is how long a slot may be without a running task, because its new task is blocked, before that counts
// as an update failure.
const strandedAfter = 10 * time.Second

// stranded returns a slot's new and old tasks if the new one lacks a node or an image and the old one has exited by
// itself or lost its node. The old revision could run, so the update must not keep the slot empty.
func (w *work) stranded(s *slot) (fresh, old *item) {
	live := s.live()
	if len(live) != 1 || w.paused() && rollout.IsRollback(w.rollout) {
		return nil, nil
	}
	fresh = live[0]
	old = s.find(workload.Replaces(fresh.Task))
	cannotPrepare := fresh.GetStatus().GetState() < api.TaskState_READY && fresh.GetStatus().GetErr() != ""
	if old == nil || !cannotPrepare || w.dirty(fresh) {
		return nil, nil
	}
	sameObstacle := fresh.because(reason.VolumesHeld) || fresh.because(reason.NodeDown) && sameNeeds(old, fresh)
	if sameObstacle || w.lacksPayloads(old) {
		return nil, nil // the old revision could not run either
	}
	since := w.lostSince(old, fresh)
	if since.IsZero() {
		return nil, nil
	}
	oldCanRestart := w.dirty(old) && model.Started(old.Task) && w.restartable(s, old)
	if !oldCanRestart || !w.due(since.Add(strandedAfter)) {
		return nil, nil
	}
	return fresh, old
}

// sameNeeds reports whether two tasks have the same placement and reservations.
func sameNeeds(a, b *item) bool {
	x, y := specdiff.NormalTask(a.GetSpec()), specdiff.NormalTask(b.GetSpec())
	return proto.Equal(x.GetPlacement(), y.GetPlacement()) &&
		proto.Equal(x.GetResources().GetReservations(), y.GetResources().GetReservations())
}

// lostSince returns since when an old task has not served. It returns zero if the task does, or if the loss of its node
// may be what blocks the new one, which a leader must assume of a loss that it did not observe.
func (w *work) lostSince(old, fresh *item) time.Time {
	var since time.Time
	switch {
	case old.endedItself() && model.TakesTasks(w.Nodes[old.GetNodeId()]):
		return w.changed(old)
	case w.nodeLost(old) && (volumespec.Stays(old.GetServiceAnnotations()) || fresh.because(reason.VolumeNodeRequired)):
		// The old revision cannot run elsewhere either.
	case w.nodeLost(old):
		since = w.NodeSince[old.GetNodeId()]
	case old.GetStatus().GetState() == api.TaskState_SHUTDOWN: // as by a drain, which may be over
		since = w.Seen[old.GetId()].Stopped
	}
	if !w.createdAt(fresh).Before(since) {
		return time.Time{}
	}
	return since
}

// reduceWhilePaused reduces every slot to one task while an update is paused. A running old task is kept, unless the
// update started the new task next to it and the new task is stable.
func (w *work) reduceWhilePaused(slots []*slot) {
	for _, s := range slots {
		if fresh, old := w.stranded(s); fresh != nil {
			w.desire(fresh, api.TaskState_SHUTDOWN)
			w.createReplacement(s, old)
		}
		if len(s.live()) < 2 {
			continue
		}
		keep, serving := w.targetTask(s), s.serving()
		switch {
		case keep == nil && serving == nil:
		case keep == nil:
			w.stopOthers(s, serving)
		case !w.startsFirst(keep) && w.outdatedBeside(s, keep) != nil:
			w.withdraw(s, keep)
		default:
			w.stopOthers(s, keep)
		}
	}
}

// outdatedBeside returns a running task of an older revision in the slot, other than fresh, or nil if there is none.
func (w *work) outdatedBeside(s *slot, fresh *item) *item {
	for _, i := range s.live() {
		if i != fresh && w.keepsRunning(i) && w.dirty(i) {
			return i
		}
	}
	return nil
}

// withdraw removes a new task in favour of the old one beside it, once that one's node has had time to report whether
// it still runs. A new task that has failed stays, as the record of its failure.
func (w *work) withdraw(s *slot, fresh *item) {
	if old := w.outdatedBeside(s, fresh); old != nil && !fresh.stopped() && w.settled(old) {
		w.discard(s, fresh)
	}
}

// discard takes a task out of its slot as if it had never been there.
func (w *work) discard(s *slot, i *item) {
	w.desire(i, api.TaskState_REMOVE)
	s.tasks = slices.DeleteFunc(s.tasks, func(o *item) bool { return o == i })
	if i.mayRun() {
		w.leaving[s.key()] = append(w.leaving[s.key()], i)
	}
}
