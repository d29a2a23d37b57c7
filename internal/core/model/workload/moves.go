package workload

import (
	"fmt"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// The task labels of a move, which replaces a healthy task with one on another node.
const (
	// MoveToLabel requests a move of a task. The value is the ID of the target node, or AnyNode.
	MoveToLabel = "skep.move-to"
	// MovesLabel marks the replacement. The value is the ID of the task that moves.
	MovesLabel = "skep.moves"
	// MoveFailedLabel marks a replacement that failed. The value is the target that was requested, or AnyNode.
	MoveFailedLabel = "skep.move-failed"
)

// AnyNode is the target of a move that leaves the choice to the scheduler.
const AnyNode = "any"

// MoveTo returns the value of a task's MoveToLabel.
func MoveTo(t *api.Task) string { return t.GetAnnotations().GetLabels()[MoveToLabel] }

// Moves returns the value of a task's MovesLabel.
func Moves(t *api.Task) string { return t.GetAnnotations().GetLabels()[MovesLabel] }

// MoveFailed returns the value of a task's MoveFailedLabel.
func MoveFailed(t *api.Task) string { return t.GetAnnotations().GetLabels()[MoveFailedLabel] }

// WithTaskLabel returns a shallow copy of a task in which a label is set, or removed if the value is "".
func WithTaskLabel(t *api.Task, key, value string) *api.Task {
	t = model.CopyTask(t)
	t.Annotations = model.Clone(t.GetAnnotations())
	if value == "" {
		delete(t.GetAnnotations().GetLabels(), key)
	} else {
		model.SetTaskLabel(t, key, value)
	}
	return t
}

// ParseMinReady reads the value of MinReadyLabel.
func ParseMinReady(value string) (int, error) {
	n, err := strconv.ParseUint(value, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("label %s=%s must be a number of tasks, such as 2", MinReadyLabel, value)
	}
	return int(n), nil
}

// MinReady returns the number of ready tasks that moves must leave a service; zero without a valid label.
func MinReady(service *api.Annotations) int {
	value, set := service.GetLabels()[MinReadyLabel]
	if !set {
		return 0
	}
	n, _ := ParseMinReady(value) // zero after an error
	return n
}

// MovesStartFirst reports whether the replacement of a service's task starts before the task that moves stops.
func MovesStartFirst(spec *api.ServiceSpec) bool {
	return spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST && !volumespec.Fenced(spec.GetAnnotations()) &&
		!volumespec.HasClusterMount(spec.GetTask())
}
