package jobs

import (
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// Notes describes the schedule and the last run of a service, for `skep explain`.
func Notes(s *store.Snapshot, service *api.Service) []string {
	r := Find(s, service.GetId())
	if r == nil {
		return nil
	}
	var notes []string
	if run := Newest(r); run != nil {
		notes = append(notes, Describe(run))
	}
	if r.GetQueued() != nil {
		notes = append(notes, "the next run starts when this one has ended")
	}
	if of := workload.OneOffOf(service.GetSpec().GetAnnotations()); of != "" {
		return append(notes, "this is a one-off command of service "+of+", which is removed an hour after it ends")
	}
	if r.GetNotice() != nil {
		notes = append(notes, r.GetNotice().GetText())
	}
	if awaited := recoveries.AwaitedBy(s, service); awaited != "" && !r.GetPaused() {
		return append(notes, "the schedule waits until the recovery has brought back service "+awaited)
	}
	if outlook := Outlook(r); outlook != "" {
		notes = append(notes, outlook)
	}
	return notes
}

// Outlook says when a schedule starts its next run, or why it does not. It may return "".
func Outlook(r *skepv1.JobRecord) string {
	switch {
	case r.GetPaused():
		return "the schedule is paused"
	case r.GetClockError() != "":
		return "no run starts, because " + r.GetClockError() + ": check the clocks"
	case r.GetNext() != nil:
		return "the next run is due at " + Format(r.GetNext().AsTime())
	default:
		return ""
	}
}

// StateName returns the state of a run as one word.
func StateName(run *skepv1.JobRun) string {
	return strings.ToLower(strings.TrimPrefix(run.GetState().String(), "STATE_"))
}

// Describe describes a run in one sentence.
func Describe(run *skepv1.JobRun) string {
	text := fmt.Sprintf("run %d %s", run.GetNumber(), StateName(run))
	switch {
	case run.GetState() == Running:
		return fmt.Sprintf("run %d has been in progress since %s", run.GetNumber(), Format(run.GetStarted().AsTime()))
	case run.GetEnded() == nil:
		text += ", and its tasks are stopping"
	default:
		text += " after " + Duration(run).String()
	}
	if run.GetReason() != "" {
		text += ": " + run.GetReason()
	}
	return text
}

// Duration returns how long a run took that has ended, in whole seconds.
func Duration(run *skepv1.JobRun) time.Duration {
	return max(0, run.GetEnded().AsTime().Sub(run.GetStarted().AsTime())).Round(time.Second)
}
