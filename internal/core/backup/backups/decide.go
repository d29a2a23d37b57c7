package backups

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/cron"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

const (
	// CheckInterval is the time between checks that the repository still holds the last backup.
	CheckInterval = time.Hour
	// The first retry follows a failure after firstRetry. The delay doubles up to lastRetry.
	firstRetry = 5 * time.Minute
	lastRetry  = 6 * time.Hour
	// A backup is late after lateAfter, or after hungAfter while it runs.
	lateAfter = time.Hour
	hungAfter = 24 * time.Hour
	// maxAhead is how far a stored time may lie in the future before it counts as written by a wrong clock.
	maxAhead = time.Hour
	// maxText bounds errors and warnings, which may come from a node.
	maxText = 1000
)

// Work is what is due for a slot.
type Work int

// The kinds of work.
const (
	Nothing Work = iota
	// Enroll stores Enrolled.
	Enroll
	Backup
	Test
	// Check lists the repository, for Checked.
	Check
)

// Enrolled returns the status of a slot for its current target and schedule. The caller owns it.
func (s Slot) Enrolled(clock time.Time) *skepv1.BackupStatus {
	status := model.Clone(s.Status)
	if s.Status.GetTarget() != s.Target.GetName() {
		status = &skepv1.BackupStatus{
			Slot: volumes.SlotOf(s.series), All: s.series.All, Target: s.Target.GetName(), Since: timestamppb.New(clock),
		}
	} else {
		status.ScheduleSince = s.scheduleSince(clock)
	}
	status.Schedule = s.Config.Schedule.String()
	return status
}

// scheduleSince returns the time from which the schedule counts, or nil. A new schedule counts from now, unless a backup
// that the old one asked for is missing.
func (s Slot) scheduleSince(clock time.Time) *timestamppb.Timestamp {
	stored, since := s.Status.GetSchedule(), s.Status.GetScheduleSince()
	if stored == s.Config.Schedule.String() {
		return since
	}
	old, err := cron.Parse(stored, "")
	if err != nil || !after(old, cmp.Or(s.Status.GetGood().GetStartedAt(), s.Status.GetSince()), since, clock).After(clock) {
		return since
	}
	return timestamppb.New(clock)
}

// Due returns the most urgent work that is due at a wall clock time. Missed backups are made up once.
func (s Slot) Due(clock time.Time) Work {
	if work := s.scheduled(clock); work == Enroll || s.Doubt == "" { // an enrolled slot is reported when it is late
		return work
	}
	return Nothing
}

// scheduled returns the work that the schedule or a user asks for.
func (s Slot) scheduled(clock time.Time) Work {
	status := s.Status
	switch {
	case s.Err != nil:
		return Nothing
	case status.GetTarget() != s.Target.GetName(), status.GetSchedule() != s.Config.Schedule.String():
		return Enroll
	case status.GetBackupsRequested() > status.GetLast().GetRequests(), !s.NextBackup(clock).After(clock):
		return Backup
	case s.wantsTest(clock):
		return Test
	case status.GetGood() != nil && !s.nextCheck(clock).After(clock):
		return Check
	default:
		return Nothing
	}
}

// past returns a stored time, or the zero time if a wrong clock has written it.
func past(stamp *timestamppb.Timestamp, clock time.Time) time.Time {
	if stamp == nil || stamp.AsTime().Sub(clock) > maxAhead {
		return time.Time{}
	}
	return stamp.AsTime()
}

// after returns the first time of the slot's schedule after a stored time.
func (s Slot) after(stamp *timestamppb.Timestamp, clock time.Time) time.Time {
	return after(s.Config.Schedule, stamp, s.scheduleSince(clock), clock)
}

// after returns the first time of a schedule after a stored time, and after since, which may be nil.
func after(schedule cron.Schedule, stamp, since *timestamppb.Timestamp, clock time.Time) time.Time {
	at := past(stamp, clock)
	if at.IsZero() {
		return clock
	}
	if changed := past(since, clock); changed.After(at) {
		at = changed
	}
	return schedule.Next(at)
}

func retryAt(r *skepv1.BackupResult, clock time.Time) time.Time {
	return past(r.GetEndedAt(), clock).Add(min(firstRetry<<min(r.GetFailures()-1, 10), lastRetry))
}

// NextBackup returns when the next backup is due.
func (s Slot) NextBackup(clock time.Time) time.Time {
	last := s.Status.GetLast()
	next := s.after(cmp.Or(last.GetStartedAt(), s.Status.GetSince()), clock)
	switch failed := last.GetError() != "" && last.GetSnapshot() == ""; { // a retry would not add a volume that a backup lacks
	case last.GetFinal(): // a scheduled time that has passed during the attempt would repeat it at once
		return s.after(last.GetEndedAt(), clock)
	case failed && retryAt(last, clock).Before(next):
		return retryAt(last, clock)
	case last.GetError() == "" && !StoredNothing(last) && s.Status.GetGood() == nil && s.Status.GetMissing() != nil:
		return clock
	}
	return next
}

// nextCheck returns when the repository is to be listed. A backup does that too.
func (s Slot) nextCheck(clock time.Time) time.Time {
	last := s.Status.GetLastCheck()
	if last.GetError() != "" {
		return past(last.GetEndedAt(), clock).Add(firstRetry)
	}
	return slices.MaxFunc([]time.Time{past(last.GetEndedAt(), clock), past(s.Status.GetGood().GetEndedAt(), clock)}, time.Time.Compare).
		Add(CheckInterval)
}

// LateSince returns when a backup became due that has been missing for too long, or the zero time.
func (s Slot) LateSince(clock time.Time) time.Time {
	if s.Err != nil || s.Status == nil {
		return time.Time{}
	}
	last := s.Status.GetGood()
	if StoredNothing(s.Status.GetLast()) {
		last = s.Status.GetLast()
	}
	due, limit := s.after(cmp.Or(last.GetStartedAt(), s.Status.GetSince()), clock), lateAfter
	if s.Status.GetRunningSince() != nil {
		limit = hungAfter
	}
	if clock.Sub(due) <= limit {
		return time.Time{}
	}
	return due
}

// StoredNothing reports whether an attempt has made no backup because it has left out every place. The inventory says why.
func StoredNothing(r *skepv1.BackupResult) bool {
	return r.GetError() == "" && r.GetSnapshot() == "" && len(r.GetPlaces()) > 0
}

// FailingSince returns since when backups have failed: the start of the last attempt, or for a series of failures the
// time at which the schedule asked for the first.
func (s Slot) FailingSince(clock time.Time) time.Time {
	last := s.Status.GetLast()
	due := s.after(cmp.Or(s.Status.GetGood().GetStartedAt(), s.Status.GetSince()), clock)
	if last.GetFailures() > 1 && due.Before(last.GetStartedAt().AsTime()) {
		return due
	}
	return last.GetStartedAt().AsTime()
}

// Shorten bounds a text that is stored, and may come from a node.
func Shorten(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// Follow completes the result of an attempt that follows another, which may be nil.
func Follow(previous, r *skepv1.BackupResult) *skepv1.BackupResult {
	r.Number, r.Error, r.Warning, r.Snapshot = previous.GetNumber()+1, Shorten(r.GetError()), Shorten(r.GetWarning()), Shorten(r.GetSnapshot())
	r.Output = Shorten(r.GetOutput())
	if r.GetError() != "" {
		r.Failures = previous.GetFailures() + 1
	}
	return r
}

// Finish records the result of a backup or a test in a status. began is the status that it began with.
func Finish(status, began *skepv1.BackupStatus, work Work, r *skepv1.BackupResult) {
	last, good := &status.LastTest, &status.GoodTest
	if work == Backup {
		last, good, r.Requests = &status.Last, &status.Good, began.GetBackupsRequested()
		status.RunningSince, status.AcceptSize = nil, status.GetAcceptSize() && !began.GetAcceptSize()
	} else {
		status.TestingSince, r.Requests = nil, began.GetTestsRequested()
	}
	requested := r.GetRequests() > (*last).GetRequests()
	*last = Follow(*last, r)
	if r.GetError() != "" || StoredNothing(r) {
		return
	}
	*good, status.LastCheck = r, nil
	if work == Test && requested { // a user has seen the loss, and the backup that replaces it restores
		status.Missing = nil
	}
}

// Holds reports whether a list has a recorded backup, or a later one of this swarm: a state that was restored may name
// a backup that has expired since.
func Holds(list []*skepv1.VolumeBackup, recorded *skepv1.BackupResult, clock time.Time) bool {
	return slices.ContainsFunc(list, func(b *skepv1.VolumeBackup) bool {
		return b.GetSnapshot() == recorded.GetSnapshot() || !b.GetForeign() && past(b.GetTime(), clock).After(recorded.GetEndedAt().AsTime())
	})
}

// Checked records the result of listing the repository. began is the status before that.
func Checked(status, began *skepv1.BackupStatus, list []*skepv1.VolumeBackup, r *skepv1.BackupResult) {
	status.LastCheck = Follow(status.GetLastCheck(), r)
	if r.GetError() != "" {
		return
	}
	lists := func(r *skepv1.BackupResult) bool {
		return slices.ContainsFunc(list, func(b *skepv1.VolumeBackup) bool { return b.GetSnapshot() == r.GetSnapshot() })
	}
	if lists(status.GetMissing()) {
		status.Good, status.Missing = cmp.Or(status.GetGood(), status.GetMissing()), nil
	}
	good := began.GetGood()
	if good == nil || good.GetSnapshot() != status.GetGood().GetSnapshot() || Holds(list, good, r.GetEndedAt().AsTime()) {
		return
	}
	status.Missing, status.Good = good, nil
	if !lists(status.GetGoodTest()) {
		status.GoodTest = nil
	}
}

// Idle ends what a status has in progress, for a slot without a job. It withdraws the requests of a slot that is no longer
// backed up, and reports whether it has changed anything.
func Idle(status *skepv1.BackupStatus, isBackedUp bool) bool {
	changed := status.GetRunningSince() != nil || status.GetTestingSince() != nil
	status.RunningSince, status.TestingSince = nil, nil
	backups, tests := status.GetLast().GetRequests(), status.GetLastTest().GetRequests()
	if !isBackedUp && (status.GetBackupsRequested() > backups || status.GetTestsRequested() > tests) {
		status.BackupsRequested, status.TestsRequested, status.AcceptSize, changed = backups, tests, false, true
	}
	return changed
}
