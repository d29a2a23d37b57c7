package workload

import (
	"fmt"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

// FailuresLabel marks a task whose predecessors have failed in a row, so that the age and the length of the series outlive
// the task history. The value is CRASHES,TIME, with the time of the first failure in seconds since 1970.
const FailuresLabel = "skep.failures"

// FailureGap is the longest time between two failures of one series.
const FailureGap = 10 * time.Minute

// Failures is a series of tasks in one slot that have crashed or were rejected. The zero value has none.
type Failures struct {
	Crashes int
	Since   time.Time
}

// String returns the value for FailuresLabel.
func (f Failures) String() string { return fmt.Sprintf("%d,%d", f.Crashes, f.Since.Unix()) }

// FailuresBefore returns the series that a task's predecessors have left.
func FailuresBefore(t *api.Task) Failures {
	var count int
	var since int64
	value := t.GetAnnotations().GetLabels()[FailuresLabel]
	if value == "" {
		return Failures{}
	}
	if _, err := fmt.Sscanf(value, "%d,%d", &count, &since); err != nil {
		return Failures{}
	}
	return Failures{count, time.Unix(since, 0).UTC()}
}

// FailuresThrough returns the series that ends with a task, which is empty unless that has crashed or was rejected.
func FailuresThrough(t *api.Task) Failures {
	if !Crashed(t) && t.GetStatus().GetState() != api.TaskState_REJECTED {
		return Failures{}
	}
	end, f := model.StatusTime(t), FailuresBefore(t)
	if f.Since.IsZero() || end.Sub(t.GetMeta().GetCreatedAt().AsTime()) > FailureGap {
		f = Failures{Since: end}
	}
	if Crashed(t) {
		f.Crashes++
	}
	return f
}

// Crashed reports whether a task's own program ended when it should have kept running.
func Crashed(t *api.Task) bool {
	if t.GetStatus().GetState() == api.TaskState_COMPLETE {
		return model.RestartsAfterSuccess(t)
	}
	return t.GetStatus().GetState() == api.TaskState_FAILED && !reason.OfTask(t).Has(reason.NodeFault)
}
