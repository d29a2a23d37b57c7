package deployments

import (
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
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

// FailedJobs returns the jobs and migrations of a failed deployment that have failed themselves, and must make no further
// attempt. Each may apply a part of its changes again. Those with max_attempts make all of these.
func FailedJobs(s *store.Snapshot, run *skepv1.Deployment) (list []*api.Service) {
	for _, deployed := range run.GetServices() {
		service := s.Service(deployed.GetServiceId())
		spec := service.GetSpec()
		if service == nil || !workload.RunsToCompletion(spec) || workload.HasRuns(spec) || spec.GetTask().GetRestart().GetMaxAttempts() > 0 {
			continue
		}
		if r := rollout.CurrentOf(s, service); r.GetId() == deployed.GetRolloutId() && hasFailedSlot(s, service, r) {
			list = append(list, service)
		}
	}
	return list
}

// AbandonJobs ends the attempts of the FailedJobs.
func AbandonJobs(tx *store.Tx, run *skepv1.Deployment) error {
	for _, service := range FailedJobs(tx.Snapshot(), run) {
		record := rollout.Of(tx.Snapshot(), service)
		rollout.Abandon(rollout.Current(record))
		if err := rollout.Save(tx, model.Clone(service), record); err != nil { // its update status stays
			return err
		}
	}
	return nil
}

// hasFailedSlot reports whether a task of a service's current run has failed, and none has completed in its place.
func hasFailedSlot(s *store.Snapshot, service *api.Service, r *skepv1.Rollout) bool {
	var failed, completed []string
	for t := range s.TasksByService(service.GetId()) {
		slot := strconv.FormatUint(t.GetSlot(), 10)
		if service.GetSpec().GetGlobal() != nil || service.GetSpec().GetGlobalJob() != nil {
			slot = t.GetNodeId()
		}
		switch state := t.GetStatus().GetState(); {
		case !rollout.Owns(r, t), t.GetJobIteration().GetIndex() != service.GetJobStatus().GetJobIteration().GetIndex():
		case state == api.TaskState_COMPLETE:
			completed = append(completed, slot)
		case state == api.TaskState_FAILED, state == api.TaskState_REJECTED:
			failed = append(failed, slot)
		}
	}
	return slices.ContainsFunc(failed, func(slot string) bool { return !slices.Contains(completed, slot) })
}
