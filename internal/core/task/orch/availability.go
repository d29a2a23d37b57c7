package orch

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file decides whether a task that serves may be stopped, for an update, a rollback, a paced drain or rebalancing.

// availability counts the slots of a service by whether they serve.
type availability struct {
	ready int
	// switching are the slots that the swarm itself has taken out of service, and down those that do not serve for
	// another reason.
	switching, down []*slot
}

// An obstacle is why a serving task may not stop.
type obstacle int

const (
	noObstacle obstacle = iota
	tooManySwitching
	quorumAtRisk
	tooFewReady
	failedSlotsFirst
)

// countAvailability sets w.available, and updates the switching slots in the service's record.
func (w *work) countAvailability(slots []*slot) {
	w.available = availability{}
	recorded := make(map[slotKey]bool, len(w.rollouts.GetSwitching()))
	for _, ref := range w.rollouts.GetSwitching() {
		recorded[slotKey{ref.GetNumber(), ref.GetNodeId()}] = true
	}
	rollout.SetSwitching(w.rollouts, nil)
	for _, s := range slots {
		switch newest := s.newest(); {
		case w.ready(s):
			w.available.ready++
		case recorded[s.key()] && w.awaitsReplacement(s):
			w.markSwitching(s)
		case newest != nil && !model.Finished(newest.Task):
			w.available.down = append(w.available.down, s)
		}
	}
}

// markSwitching notes that the swarm has taken a slot out of service.
func (w *work) markSwitching(s *slot) {
	w.available.switching = append(w.available.switching, s)
	rollout.SetSwitching(w.rollouts, append(w.rollouts.GetSwitching(), s.ref()))
}

// awaitsReplacement reports whether a slot has a task that is meant to run, and none that runs or has just ended.
func (w *work) awaitsReplacement(s *slot) bool {
	return len(s.live()) > 0 && !slices.ContainsFunc(s.tasks, func(i *item) bool {
		justEnded := i.endedItself() && i.old.GetDesiredState() <= api.TaskState_RUNNING
		return justEnded || i.live() && w.keepsRunning(i)
	})
}

// countFrozen adds the slots of a global service whose nodes are down or paused. The rollout cannot bring them back, so it
// does not wait for them as for its own.
func (w *work) countFrozen(slots []*slot) {
	for _, s := range slots {
		if w.ready(s) {
			w.available.ready++
		} else if len(s.live()) > 0 {
			w.available.down = append(w.available.down, s)
		}
	}
}

// serves reports whether a task receives traffic, and may go on.
func (w *work) serves(i *item) bool { return i.live() && workload.Ready(i.Task) && !w.mustMove(i) }

// ready reports whether a slot has a task that serves.
func (w *work) ready(s *slot) bool { return slices.ContainsFunc(s.tasks, w.serves) }

// obstacleTo returns why a serving task may not stop now, for an update or a move with some settings.
func (w *work) obstacleTo(reason workload.StopReason, config *api.UpdateConfig) obstacle {
	a, labels := w.available, w.service.GetSpec().GetAnnotations()
	exceeds := func(n int) bool { return config.GetParallelism() > 0 && uint64(n) >= config.GetParallelism() }
	unavailable := len(a.switching) + len(a.down)
	switch {
	case exceeds(len(a.switching)):
		return tooManySwitching
	case volumespec.Stays(labels) && exceeds(unavailable):
		return quorumAtRisk
	// A rollout must be able to replace a task even if the service never has more than the minimum.
	case a.ready <= workload.MinReady(labels) && (unavailable > 0 || reason == workload.StoppedForMove):
		return tooFewReady
	default:
		return noObstacle
	}
}

// mayStopFirst reports whether the rollout may take a slot out of service. If not, it records why.
func (w *work) mayStopFirst(s *slot) bool {
	at := slices.IndexFunc(s.tasks, w.serves)
	if at < 0 || w.rollout.GetForced() || w.revertsTask(s.tasks[at]) {
		return true
	}
	why := w.obstacleTo(workload.StoppedForUpdate, w.config())
	if w.skipsSlot(s) {
		why = failedSlotsFirst
	}
	if w.obstacle == noObstacle {
		w.obstacle = why
	}
	return why == noObstacle
}

// revertsTask reports whether the rollout is a rollback from a task's revision, which had not succeeded.
func (w *work) revertsTask(i *item) bool {
	from := rollout.Find(w.rollouts, w.rollout.GetId()-1)
	return rollout.Reverts(w.rollout) && !from.GetStable() && rollout.Owns(from, i.Task)
}

// stop shuts a task down voluntarily. The task records the reason, so that its replacement is no restart.
func (w *work) stop(s *slot, i *item, reason workload.StopReason) {
	served := w.serves(i)
	if served || !i.stopped() && slices.Contains(w.available.switching, s) {
		w.label(i, workload.StopReasonLabel, string(reason))
	}
	w.desire(i, api.TaskState_SHUTDOWN)
	if served && !w.ready(s) {
		w.available.ready--
		w.markSwitching(s)
	}
}

// obstacleWait describes w.obstacle, unless it ends by itself when the slots that the rollout is updating serve again.
func (w *work) obstacleWait() (skepv1.RolloutWait_Code, string) {
	override := fmt.Sprintf("run `skep resume --force %s` to proceed anyway", model.NameOf(w.service))
	if missing := w.retries.missing; missing != nil && w.obstacle != noObstacle {
		return skepv1.RolloutWait_CODE_FAILED_SLOTS, fmt.Sprintf(
			"no other task stops until this revision has run in %s, where it had failed: scale up again, deploy a fix, or %s",
			missing.name(), override)
	}
	down := w.available.down
	switch {
	case w.obstacle == tooManySwitching && refused(w.available.switching[0].newest()):
		return skepv1.RolloutWait_CODE_AVAILABILITY, fmt.Sprintf("no other task stops until %s, whose task was stopped, runs again: %s",
			w.available.switching[0].name(), override)
	case len(down) == 0:
	case w.obstacle == quorumAtRisk:
		return skepv1.RolloutWait_CODE_AVAILABILITY, fmt.Sprintf("%s is down, and with %s no other task stops until it is back: %s",
			down[0].name(), volumespec.StayLabel, override)
	case w.obstacle == tooFewReady:
		return skepv1.RolloutWait_CODE_AVAILABILITY, fmt.Sprintf("%s is down, and stopping another task would leave fewer than %s: %s",
			down[0].name(), w.minReadyLabel(), override)
	}
	return skepv1.RolloutWait_CODE_UNSPECIFIED, ""
}
