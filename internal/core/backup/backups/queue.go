package backups

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Queue identifies the work that takes turns. Each tenant has its own, so that none waits for another, and restore tests
// do not delay backups.
type Queue struct {
	Tenant, NodeID string
	Tests          bool
}

// Queue returns the queue of some work of the slot.
func (s Slot) Queue(owners teams.Owners, work Work) Queue {
	return Queue{owners.Tenant(s.Record.GetService()), s.Record.GetCurrent().GetNodeId(), work == Test}
}

// SortByTurn sorts slots by when their backups became due, so that a frequent backup does not starve the others of its
// node. Requested ones come first. Among equals, volumes precede directories: a database is more often in a volume, and
// should refer to no file that the backups lack.
func SortByTurn(slots []Slot, clock time.Time) {
	due := map[Series]time.Time{}
	for _, slot := range slots {
		if slot.Status.GetBackupsRequested() <= slot.Status.GetLast().GetRequests() {
			due[slot.series] = slot.NextBackup(clock)
		}
	}
	slices.SortStableFunc(slots, func(a, b Slot) int {
		return cmp.Or(due[a.series].Compare(due[b.series]), cmp.Compare(min(len(b.Volumes), 1), min(len(a.Volumes), 1)))
	})
}

// Running returns the backup or test that is in progress, and since when; Nothing if there is none.
func Running(status *skepv1.BackupStatus) (Work, *timestamppb.Timestamp) {
	switch {
	case status.GetRunningSince() != nil:
		return Backup, status.GetRunningSince()
	case status.GetTestingSince() != nil:
		return Test, status.GetTestingSince()
	default:
		return Nothing, nil
	}
}

// Noun returns "backup" or "restore test".
func (w Work) Noun() string {
	if w == Test {
		return "restore test"
	}
	return "backup"
}

// InProgress returns the status of each series whose backup or test runs.
func InProgress(s *store.Snapshot) []*skepv1.BackupStatus {
	return slices.DeleteFunc(List(s), func(status *skepv1.BackupStatus) bool {
		work, _ := Running(status)
		return work == Nothing
	})
}

// Waiting says what keeps the slot's next backup or test from starting, and since when if that is known. It returns "" if
// nothing does. The text names nothing of another tenant. running is the result of InProgress.
func (s Slot) Waiting(state *store.Snapshot, running []*skepv1.BackupStatus, clock time.Time) (text string, since time.Time) {
	due := s.scheduled(clock)
	isRunning := s.Status.GetRunningSince() != nil || due == Test && s.Status.GetTestingSince() != nil
	if due != Backup && due != Test || isRunning {
		return "", time.Time{}
	}
	if s.Doubt != "" {
		return fmt.Sprintf("the %s of %s waits, because %s", due.Noun(), volumes.SlotName(s.Record), s.Doubt), time.Time{}
	}
	owners := teams.Of(state)
	for _, status := range running {
		work, began := Running(status)
		other := Slot{Record: volumes.Find(state, status.GetSlot().GetService(), status.GetSlot().GetSlot())}
		if other.Record == nil { // it has only directories
			other.Record, _ = (&Inventory{s: state}).siteOf(volumes.Service(state, status.GetSlot()))
		}
		name := volumes.SlotName(status.GetSlot())
		if other.Queue(owners, work) == s.Queue(owners, due) {
			return fmt.Sprintf("the %s of %s waits for the %s of %s on node %s, which `skep volume cancel %[4]s` ends",
				due.Noun(), volumes.SlotName(s.Record), work.Noun(), name, s.Record.GetCurrent().GetHostname()), began.AsTime()
		}
	}
	return "", time.Time{}
}

// Outstanding is Running, or else the backup or test that a user has requested, which has no time yet.
func Outstanding(status *skepv1.BackupStatus) (Work, *timestamppb.Timestamp) {
	switch work, since := Running(status); {
	case work != Nothing:
		return work, since
	case status.GetBackupsRequested() > status.GetLast().GetRequests():
		return Backup, nil
	case status.GetTestsRequested() > status.GetLastTest().GetRequests():
		return Test, nil
	default:
		return Nothing, nil
	}
}

// Cancel records the outstanding backup or test as failed. It returns which that is, or Nothing.
func Cancel(status *skepv1.BackupStatus, who string, clock time.Time) Work {
	work, since := Outstanding(status)
	if work == Nothing {
		return Nothing
	}
	if since == nil {
		since = timestamppb.New(clock)
	}
	result := &skepv1.BackupResult{StartedAt: since, EndedAt: timestamppb.New(clock), Error: "canceled by " + who}
	if work == Test {
		result.Snapshot = status.GetGood().GetSnapshot()
	}
	Finish(status, status, work, result)
	return work
}

// ResultOf returns the result of the first backup or test that began after a request, or else nil and what that waits for.
// asked is the status with the request counted.
func ResultOf(list []*skepv1.BackupStatus, asked *skepv1.BackupStatus, test bool) (_ *skepv1.BackupResult, waiting string) {
	requests, last := (*skepv1.BackupStatus).GetBackupsRequested, (*skepv1.BackupStatus).GetLast
	if test {
		requests, last = (*skepv1.BackupStatus).GetTestsRequested, (*skepv1.BackupStatus).GetLastTest
	}
	i := slices.IndexFunc(list, func(s *skepv1.BackupStatus) bool {
		return SeriesOf(s) == SeriesOf(asked) && s.GetTarget() == asked.GetTarget()
	})
	switch {
	case i < 0 || requests(list[i]) < requests(asked):
		return &skepv1.BackupResult{Error: "its service was removed, or is no longer backed up to that target"}, ""
	case last(list[i]).GetRequests() < requests(asked):
		return nil, list[i].GetWaiting()
	default:
		return last(list[i]), ""
	}
}
