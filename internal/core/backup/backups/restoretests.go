package backups

import (
	"time"
)

// This file decides when a backup is tested. Each test downloads a whole backup, which providers charge for.

const (
	// A backup is tested once in smallTestInterval, or from largeBackup bytes on, once in largeTestInterval.
	smallTestInterval = 7 * 24 * time.Hour
	largeTestInterval = 30 * 24 * time.Hour
	largeBackup       = 1_000_000_000
	maxTestInterval   = 3653 * 24 * time.Hour
	// untestedAfter is when a test that is due counts as late.
	untestedAfter = 24 * time.Hour
)

// TestInterval returns the time between its restore tests.
func (s Slot) TestInterval() time.Duration {
	switch {
	case s.Config.TestInterval > 0:
		return s.Config.TestInterval
	case s.Status.GetGood().GetBytes() >= largeBackup:
		return largeTestInterval
	default:
		return smallTestInterval
	}
}

// IsTestDue reports whether a restore test is due, alone or beside a backup.
func (s Slot) IsTestDue(clock time.Time) bool {
	work := s.Due(clock)
	return work == Test || work == Backup && s.wantsTest(clock)
}

func (s Slot) wantsTest(clock time.Time) bool {
	isRequested := s.Status.GetTestsRequested() > s.Status.GetLastTest().GetRequests()
	return s.Status.GetGood() != nil && (isRequested || !s.nextTest(clock).After(clock))
}

// Untestable returns why the test command cannot run on the last good backup; "" if it can, or if there is no command.
func (s Slot) Untestable() string {
	switch {
	case s.Config.Test == nil:
		return ""
	case s.Config.Mode == Dump && !s.Status.GetGood().GetDump():
		return "the backup holds files instead of a dump: start the replica, and make a new backup"
	case s.Task == nil: // only the scheduler decides how a task is confined
		return "the replica has no task: start it"
	default:
		return ""
	}
}

// nextTest returns when the next restore test is due. The first follows the first backup.
func (s Slot) nextTest(clock time.Time) time.Time {
	last := s.Status.GetLastTest()
	isTestableAgain := last.GetSkipped() && !last.GetOnlyVerified() && s.Untestable() == ""
	isTestedBackupGone := last.GetError() == "" && s.Status.GetGoodTest() == nil && s.Status.GetMissing() != nil
	switch {
	case isTestableAgain, isTestedBackupGone:
		return clock
	case last.GetError() == "", last.GetSkipped():
		return past(last.GetStartedAt(), clock).Add(s.TestInterval())
	case last.GetFinal() && last.GetSnapshot() == s.Status.GetGood().GetSnapshot(): // it waits for a new backup
		return clock.Add(s.TestInterval())
	default:
		return past(last.GetEndedAt(), clock).Add(min(firstRetry<<min(last.GetFailures()-1, 20), s.TestInterval()))
	}
}

// UntestedSince returns when a restore test became due that has been missing for too long, or the zero time.
func (s Slot) UntestedSince(clock time.Time) time.Time {
	if s.Status.GetGood() == nil || s.Status.GetLastTest().GetError() != "" {
		return time.Time{}
	}
	due := s.nextTest(clock)
	if s.Status.GetLastTest() == nil {
		due = s.after(s.Status.GetSince(), clock)
	}
	good := s.Status.GetGood()
	if clock.Sub(due) <= untestedAfter || good.GetNumber() == 1 && clock.Sub(good.GetEndedAt().AsTime()) <= untestedAfter {
		return time.Time{}
	}
	return due
}
