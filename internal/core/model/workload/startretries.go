package workload

import (
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

// FailedNodesLabel marks a task that repeats a start which had failed because of its node. The value lists the node of
// each earlier attempt by name, separated by commas.
const FailedNodesLabel = "skep.failed-nodes"

// MaxStartRetries is how often such a start is repeated before it counts as a failure.
const MaxStartRetries = 2

// FailedNodes returns the names in a task's FailedNodesLabel.
func FailedNodes(t *api.Task) []string {
	if value := t.GetAnnotations().GetLabels()[FailedNodesLabel]; value != "" {
		return strings.Split(value, ",")
	}
	return nil
}

// RejectedByNode reports whether a task has ended before its program ran, because its node cannot start tasks.
func RejectedByNode(t *api.Task) bool {
	return t.GetStatus().GetState() == api.TaskState_REJECTED && reason.OfTask(t).Has(reason.NodeCannotStart)
}

// StartIsRetried reports whether a task was RejectedByNode, and another task repeats its start. It then counts neither as
// a failure of its release or job, nor as an attempt of its restart policy.
func StartIsRetried(t *api.Task) bool {
	return RejectedByNode(t) && len(FailedNodes(t)) < MaxStartRetries
}
