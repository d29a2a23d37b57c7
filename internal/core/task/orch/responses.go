package orch

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/responses"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file judges a rollout by the responses of its service's routes.

// judgeRoutes applies the failure action if a route has stopped working. It reports whether it rolled the service's spec
// back.
func (w *work) judgeRoutes(slots []*slot) (rolledBack bool) {
	config := w.config()
	// A rollout that was resumed, or whose verdict was deferred, must not replace another task while its route still fails.
	again := w.rollout.GetCause().GetCode() == skepv1.RolloutCause_CODE_ROUTE_FAILED
	// A quiet site needs longer than the monitor period for enough responses.
	watched := again || w.monitors(slots, responses.Every+responses.Patience)
	ignoresFailures := config.GetFailureAction() == api.UpdateConfig_CONTINUE || config.GetMaxFailureRatio() >= 1
	if !watched || ignoresFailures {
		return false
	}
	why, isSuspect := w.failedRoute(again)
	if why == "" {
		w.verdictDeferred = isSuspect
		return false
	}
	rollout.NoteFailure(w.rollout, w.cause(skepv1.RolloutCause_CODE_ROUTE_FAILED, nil, why))
	w.verdictDeferred = w.SiblingRestarts != nil && w.SiblingRestarts()
	if w.verdictDeferred {
		return false
	}
	if config.GetFailureAction() == api.UpdateConfig_ROLLBACK && w.canRollBack() {
		w.rollBack()
		return true
	}
	rollout.PauseForFailure(w.rollout)
	return false
}

// monitors reports whether a task of the rollout runs, and is within its monitor period or some time after it.
func (w *work) monitors(slots []*slot, after time.Duration) bool {
	return slices.ContainsFunc(slots, func(s *slot) bool {
		return slices.ContainsFunc(s.live(), func(i *item) bool {
			return w.inRollout(i) && i.GetStatus().GetState() == api.TaskState_RUNNING && w.now.Before(w.monitorEnd(i).Add(after))
		})
	})
}

// failedRoute describes a route that worked before the rollout and mostly fails on its tasks, or returns "". isSuspect is
// set if further responses may show one. A rollback is never judged.
func (w *work) failedRoute(again bool) (why string, isSuspect bool) {
	r := w.rollout
	ordinaryUpdate := r.GetKind() == rollout.Update && !r.GetForced()
	if w.Responses == nil || !w.updating() || !ordinaryUpdate {
		return "", false
	}
	w.due(w.now.Add(responses.Every))
	var before, after []*skepv1.RouteResponses
	for _, one := range w.Responses() {
		switch version := one.GetSpecVersion(); {
		case version >= r.GetFirstSpecVersion():
			after = append(after, one)
		case !slices.ContainsFunc(w.rollouts.GetRollouts(), func(o *skepv1.Rollout) bool {
			return o.GetPhase() == rollout.Failed && version >= o.GetFirstSpecVersion() && version <= o.GetLastSpecVersion()
		}):
			before = append(before, one)
		}
	}
	failed := responses.Regression(before, after, again)
	if failed == nil {
		return "", responses.IsSuspect(before, after)
	}
	return fmt.Sprintf("the route %s fails on the new tasks: %d of %d responses were 5xx, and it worked on the old ones",
		failed.GetRoute(), failed.GetFailures(), failed.GetResponses()), false
}
