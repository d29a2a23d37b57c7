package orch

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
)

// This file lengthens the restart delay of a slot whose tasks keep crashing.

// countCrash records on a replacement that its predecessor has crashed quickly. Any other replacement begins without
// crashes, like the task of an update.
func (w *work) countCrash(previous, fresh *item) {
	if !restartdelay.Grows(w.service.GetSpec()) || !workload.Crashed(previous.Task) || !w.endedBefore(previous, fresh) {
		return
	}
	// A task is created at the beginning of its restart delay, and no record says when it started.
	held := model.DefaultRestartDelay + restartdelay.Before(previous.Task).Extra()
	if w.changedAtSkewAdjusted(previous).Sub(w.createdAtSkewAdjusted(previous))-held < restartdelay.Stable {
		model.SetTaskLabel(fresh.Task, restartdelay.Label, w.crashesBefore(previous).Add(w.Nodes[previous.GetNodeId()]).String())
	}
}

func (w *work) crashesBefore(i *item) restartdelay.Crashes {
	return restartdelay.Current(i.Task, func(id string) *api.Node { return w.Nodes[id] })
}

// backoff returns how much longer than the restart delay a held task waits.
func (w *work) backoff(i *item) time.Duration {
	if !restartdelay.Grows(w.service.GetSpec()) {
		return 0
	}
	return w.crashesBefore(i).Extra()
}

// backoffs returns how much longer than their restart delays some tasks were held in total.
func backoffs(tasks []*item) (sum time.Duration) {
	for _, i := range tasks {
		sum += restartdelay.Before(i.Task).Extra()
	}
	return sum
}
