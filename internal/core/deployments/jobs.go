package deployments

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// RunningJob returns the name of a job or migration of a stack that a deployment could interrupt, or "". Scheduled jobs
// and one-off commands do not count, because no update stops them.
func RunningJob(s *store.Snapshot, stack string) string {
	for service := range s.ServicesOfStack(stack) {
		spec := service.GetSpec()
		runsToCompletion := workload.RunsToCompletion(spec) && !workload.HasRuns(spec)
		if runsToCompletion && stackname.FromLabel(spec.GetAnnotations()) == stack && isAtWork(s, service) {
			return model.NameOf(service)
		}
	}
	return ""
}

// isAtWork reports whether a task of a service runs, or is about to. A service that waits for a node, or for a restart
// after a failure, is not about to run: it must not delay the deployment that fixes it.
func isAtWork(s *store.Snapshot, service *api.Service) bool {
	current := rollout.CurrentOf(s, service)
	var hasTask, isStarting, hasError bool
	for t := range s.TasksByService(service.GetId()) {
		state := t.GetStatus().GetState()
		isLive := t.GetDesiredState() <= api.TaskState_COMPLETE && !model.Terminal(state)
		if isLive && state >= api.TaskState_STARTING {
			return true
		}
		if rollout.Owns(current, t) {
			hasTask, isStarting, hasError = true, isStarting || isLive, hasError || t.GetStatus().GetErr() != ""
		}
	}
	if hasTask {
		return isStarting && !hasError
	}
	hasReplicas := service.GetSpec().GetReplicated().GetReplicas() > 0 || service.GetSpec().GetReplicatedJob().GetTotalCompletions() > 0
	return hasReplicas && !rollout.Finished(current) && !current.GetPaused() && current.GetWaiting() == nil
}
