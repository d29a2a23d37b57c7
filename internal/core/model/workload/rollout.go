package workload

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// RunOnceLabel is "true" on a service whose tasks are meant to exit, such as a migration. Its rollout
// succeeds only when they have exited with code 0.
const RunOnceLabel = "skep.run-once"

// RunsOnce reports whether a service has RunOnceLabel, and a restart policy that lets its tasks finish.
func RunsOnce(spec *api.ServiceSpec) bool {
	return spec.GetAnnotations().GetLabels()[RunOnceLabel] == "true" && model.RestartCondition(spec.GetTask()) != api.RestartPolicy_ANY
}

// RunsToCompletion reports whether a service is a job or a migration.
func RunsToCompletion(spec *api.ServiceSpec) bool { return model.IsJob(spec) || RunsOnce(spec) }

// FailedLabel marks a task whose failure its rollout has counted.
const FailedLabel = "skep.failed"

// StopReasonLabel holds the StopReason of a task.
const StopReasonLabel = "skep.stop-reason"

// StopReason says why the swarm stopped a task that could have kept running. Such a stop uses no restart attempt.
type StopReason string

// The values of StopReason. The zero value means that the task was not stopped voluntarily.
const (
	StoppedForUpdate StopReason = "update"
	StoppedForMove   StopReason = "move"
	// StoppedForDrain is a stop on a drained node that did not wait for a replacement.
	StoppedForDrain StopReason = "drain"
	// StoppedForVolumes is a stop for a move, restore or backup of the task's volumes.
	StoppedForVolumes StopReason = "volumes"
)

// StopReasonOf returns why the swarm stopped a task.
func StopReasonOf(t *api.Task) StopReason {
	if Evicted(t) {
		return StoppedForVolumes
	}
	return StopReason(t.GetAnnotations().GetLabels()[StopReasonLabel])
}
