package orch

import (
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// JobRuns says what to do with the tasks of a scheduled job or a one-off command.
type JobRuns struct {
	// Active is the service as it was when the run in progress began; nil if no task is meant to run.
	Active *api.Service
	// Kept are the iterations whose tasks are kept for their logs after the run has ended.
	Kept []uint64
	// Pending is set until the job has a record. Its tasks are left alone until then.
	Pending bool
}

// decideRuns is Decide for a job with Runs.
func decideRuns(v View, now time.Time) model.Plan {
	if v.Runs.Pending {
		return model.Plan{}
	}
	w, kept := reconcileRun(v, now)
	w.carryOver()
	w.reap()
	plan := w.plan()
	plan.Changes = slices.Insert(plan.Changes, 0, judgeRuns(v, now)...)
	for _, t := range kept {
		if t.GetDesiredState() > api.TaskState_COMPLETE || t.GetStatus().GetState() == api.TaskState_COMPLETE {
			continue
		}
		if v.Limit > 0 && len(plan.Changes) >= v.Limit {
			plan.Wake = now.Add(1)
			break
		}
		t = model.CopyTask(t)
		t.DesiredState = api.TaskState_SHUTDOWN
		plan.Changes = append(plan.Changes, model.Change{Kind: model.Update, Object: t})
	}
	return plan
}

// reconcileRun reconciles the run in progress as an ordinary job, and returns the tasks that are kept for their logs.
// These are not in its slots, but a fenced task waits for those that may still run.
func reconcileRun(v View, now time.Time) (w *work, kept []*api.Task) {
	active := v.Runs.Active
	v.Tasks = slices.DeleteFunc(slices.Clone(v.Tasks), func(t *api.Task) bool {
		run := t.GetJobIteration().GetIndex()
		inProgress := active != nil && run == active.GetJobStatus().GetJobIteration().GetIndex()
		keep := slices.Contains(v.Runs.Kept, run) && t.GetDesiredState() < api.TaskState_REMOVE && !inProgress
		if keep {
			kept = append(kept, t)
		}
		return keep
	})
	v.Former = slices.Concat(v.Former, kept)
	if active != nil {
		v.Service = active
	}
	switch w = newWork(v, now); {
	case active == nil:
		w.removeAll()
	case active.GetSpec().GetGlobalJob() != nil:
		w.globalJob()
	default:
		w.replicatedJob()
	}
	return w, kept
}

// RunOutcome is the state of a job's run in progress.
type RunOutcome struct {
	// Over is set if no task runs, and none will be started.
	Over bool
	// Completed counts the slots whose task has succeeded.
	Completed int
	// Failed is the last task of a slot that did not succeed; nil if there is none.
	Failed *api.Task
}

// OutcomeOf returns the state of the run v.Runs.Active. It does not use v.NewID.
func OutcomeOf(v View, now time.Time) RunOutcome {
	made := 0
	v.NewID = func() string { made++; return strconv.Itoa(made) }
	v.Limit = 1
	w, _ := reconcileRun(v, now)
	var o RunOutcome
	for _, s := range w.slots(w.service.GetSpec().GetGlobalJob() != nil) {
		awaitsRestart := func(i *item) bool { return wantedJobTask(i) && i.heldBack() && w.restartable(s, i) }
		switch {
		case slices.ContainsFunc(s.tasks, completedTask):
			o.Completed++
		case slices.ContainsFunc(s.tasks, func(i *item) bool { return wantedJobTask(i) && !i.stopped() && !w.nodeLost(i) }):
			return RunOutcome{}
		case slices.ContainsFunc(s.tasks, awaitsRestart) && !w.nodeLost(s.newest()):
			return RunOutcome{} // it failed while it was held, and is replaced after the restart delay
		default:
			o.Failed = s.newest().Task
		}
	}
	o.Over = true
	return o
}
