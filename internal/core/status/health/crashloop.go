package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
)

const (
	// A slot is in a crash loop after loopCrashes crashes in a row, each within workload.FailureGap of the next.
	loopCrashes = 3
	// The loop is over when a task has run for twice the longest of these gaps without their backoff, and at least for
	// loopRecovery.
	loopRecovery = 30 * time.Second
)

// crashLoop is a series of crashes in one slot.
type crashLoop struct {
	crashes []*api.Task // those that the task history still has, newest first
	count   int         // of all crashes
	since   time.Time   // when the first of them happened
	end     string      // how the newest ended
	next    time.Time   // when the next task starts; zero unless it is backing off
}

// crashLoop returns the loop that a slot is in, or nil.
func (e *evaluation) crashLoop(v *api.Service, s *slot) *crashLoop {
	if s.state == completed || s.state == gaveUp || s.down != nil {
		return nil
	}
	if !slices.ContainsFunc(s.tasks, ended) { // saves an allocation for most slots
		return nil
	}
	var loop crashLoop
	var longest time.Duration
	for _, t := range slices.Backward(s.tasks) {
		if !ended(t) {
			continue
		}
		if !workload.Crashed(t) || !e.current(v, t) {
			break
		}
		if n := len(loop.crashes); n > 0 {
			gap := model.StatusTime(loop.crashes[n-1]).Sub(model.StatusTime(t))
			if gap > workload.FailureGap {
				break
			}
			if n < loopCrashes {
				longest = max(longest, gap-restartdelay.Before(loop.crashes[n-1]).Extra())
			}
		}
		loop.crashes = append(loop.crashes, t)
	}
	if len(loop.crashes) == 0 {
		return nil
	}
	loop.count, loop.since = len(loop.crashes), model.StatusTime(loop.crashes[len(loop.crashes)-1])
	if all := workload.FailuresThrough(loop.crashes[0]); all.Crashes > loop.count {
		loop.count, loop.since = all.Crashes, all.Since
	}
	if loop.count < loopCrashes || s.state == serving && e.lasted(model.StatusTime(s.task), max(loopRecovery, 2*longest)) {
		return nil
	}
	loop.end = e.endOf(loop.crashes[0])
	if extra := restartdelay.Current(s.task, e.State.Node).Extra(); extra > 0 && isHeld(s.task) && restartdelay.Grows(v.GetSpec()) {
		loop.next = model.StatusTime(loop.crashes[0]).Add(model.DefaultRestartDelay + extra)
	}
	return &loop
}

func isHeld(t *api.Task) bool { return t.GetDesiredState() == api.TaskState_READY }

// delayBefore returns the restart delay that a task's policy and its predecessors' crashes have set for it.
func delayBefore(t *api.Task) time.Duration {
	return t.GetSpec().GetRestart().GetDelay().AsDuration() + restartdelay.Before(t).Extra()
}

func (l *crashLoop) String() string {
	span := model.StatusTime(l.crashes[0]).Sub(l.since).Round(time.Second)
	next := ""
	if !l.next.IsZero() {
		next = ", next attempt at " + l.next.UTC().Format(time.RFC3339)
	}
	return fmt.Sprintf("crash loop, %d exits in %s%s: %s", l.count, span, next, l.end)
}
