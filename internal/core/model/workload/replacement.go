package workload

import "github.com/skep-dev/skep/api"

// Labels that the orchestrator sets on a task that it creates while an earlier task of the slot may still run. The
// value is the id of that task. A task has at most one of them.
const (
	// ReplacesLabel marks a task that takes over from the earlier one. It can be placed on the resources that the
	// earlier task holds.
	ReplacesLabel = "skep.replaces"
	// StartsBesideLabel marks a task of a start-first update, which runs beside the earlier one for a while.
	StartsBesideLabel = "skep.starts-beside"
)

// EvictedLabel marks a task that was stopped for the sake of its slot's volumes. It is replaced whatever its restart
// policy says.
const EvictedLabel = "skep.evicted"

// Evicted reports whether a task has EvictedLabel.
func Evicted(t *api.Task) bool { return t.GetAnnotations().GetLabels()[EvictedLabel] != "" }

// Replaces returns the value of a task's ReplacesLabel.
func Replaces(t *api.Task) string { return t.GetAnnotations().GetLabels()[ReplacesLabel] }

// StartsBeside returns the value of a task's StartsBesideLabel.
func StartsBeside(t *api.Task) string { return t.GetAnnotations().GetLabels()[StartsBesideLabel] }
