package backups_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/cron"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

const day = 24 * time.Hour

// at returns a time after the midnight at which the test's slot was enrolled.
func at(d time.Duration) time.Time { return time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).Add(d) }

// daily is a slot that is backed up at 3:00.
type daily struct {
	*testing.T
	backups.Slot
}

func newDaily(t *testing.T) *daily {
	t.Helper()
	config, err := backups.ParseConfig(labels())
	if err != nil {
		t.Fatal(err)
	}
	d := &daily{t, backups.Slot{Record: &skepv1.SlotVolumes{Service: "db", Slot: 1}, Config: config, Target: &skepv1.BackupTarget{Name: "nas"}}}
	d.want(0, backups.Enroll)
	d.Status = d.Enrolled(at(0))
	return d
}

func (d *daily) want(when time.Duration, work backups.Work) {
	d.Helper()
	if d.Due(at(when)) == backups.Check && work != backups.Check {
		d.check(when, d.Status.GetGood().GetSnapshot())
	}
	if got := d.Due(at(when)); got != work {
		d.Fatalf("at %s: work %d is due, want %d", when, got, work)
	}
}

// check records that the repository has backups with these IDs.
func (d *daily) check(when time.Duration, ids ...string) {
	var list []*skepv1.VolumeBackup
	for _, id := range ids {
		list = append(list, &skepv1.VolumeBackup{Snapshot: id})
	}
	backups.Checked(d.Status, model.Clone(d.Status), list, &skepv1.BackupResult{EndedAt: timestamppb.New(at(when))})
}

// do checks that work is due, and records its result.
func (d *daily) do(when time.Duration, work backups.Work, failure string) {
	d.Helper()
	d.want(when, work)
	stamp := timestamppb.New(at(when))
	result := &skepv1.BackupResult{StartedAt: stamp, EndedAt: stamp, Error: failure}
	if failure == "" {
		result.Snapshot = when.String()
	}
	backups.Finish(d.Status, model.Clone(d.Status), work, result)
}

func TestSchedule(t *testing.T) {
	d := newDaily(t)
	d.want(3*time.Hour-time.Second, backups.Nothing)
	d.do(3*time.Hour, backups.Backup, "")
	d.do(3*time.Hour, backups.Test, "")
	d.want(day, backups.Nothing)
	d.do(5*day, backups.Backup, "") // four were missed
	d.want(5*day+time.Hour, backups.Nothing)
	if !d.IsTestDue(at(7*day + 3*time.Hour)) {
		t.Error("the test waits for the backup")
	}
	d.do(7*day+3*time.Hour, backups.Backup, "")
	d.do(7*day+3*time.Hour, backups.Test, "")
	d.Target = &skepv1.BackupTarget{Name: "other"}
	d.want(8*day, backups.Enroll)
}

func TestScheduleChange(t *testing.T) {
	d := newDaily(t)
	change := func(when time.Duration, text, zone string) {
		t.Helper()
		var err error
		d.Config.Schedule, err = cron.Parse(text, zone)
		if err != nil {
			t.Fatal(err)
		}
		d.want(when, backups.Enroll)
		d.Status = d.Enrolled(at(when))
	}
	d.do(3*time.Hour, backups.Backup, "")
	d.do(3*time.Hour, backups.Test, "")
	change(12*time.Hour, "0 4 * * *", "")
	change(13*time.Hour, "0 4 * * *", "America/New_York")
	if d.want(day+9*time.Hour-time.Second, backups.Nothing); !d.LateSince(at(day)).IsZero() {
		t.Error("a backup is late that was never due")
	}
	d.do(day+9*time.Hour, backups.Backup, "")

	change(3*day, "0 5 * * *", "") // the backup of the day before is missing
	d.do(3*day, backups.Backup, "")

	d.Status.Schedule = "" // as an older version stores it
	change(5*day, "0 5 * * *", "")
	d.want(5*day, backups.Backup)
}

func TestRetriesBackOff(t *testing.T) {
	d, when := newDaily(t), 3*time.Hour
	for _, minutes := range []int{5, 10, 20, 40, 80, 160, 320, 360, 360} {
		d.do(when, backups.Backup, "full")
		when += time.Duration(minutes) * time.Minute
		d.want(when-time.Second, backups.Nothing)
	}
	d.do(when, backups.Backup, "")
	d.do(when, backups.Test, "damaged")
	d.want(when+4*time.Minute, backups.Nothing)
	d.want(when+5*time.Minute, backups.Test)
}

func TestLostBackupIsReportedUntilAUserHasTested(t *testing.T) {
	d := newDaily(t)
	d.do(3*time.Hour, backups.Backup, "")
	d.do(3*time.Hour, backups.Test, "")
	d.want(4*time.Hour, backups.Check)
	if d.check(4 * time.Hour); d.Status.GetMissing() == nil || d.Status.GetGood() != nil || d.Status.GetGoodTest() != nil {
		t.Fatalf("after the repository was emptied: %v", d.Status)
	}
	d.do(4*time.Hour, backups.Backup, "")
	d.do(4*time.Hour, backups.Test, "")
	if d.want(4*time.Hour, backups.Nothing); d.Status.GetMissing() == nil {
		t.Error("the loss was forgotten before a user could see it")
	}
	d.Status.TestsRequested++
	if d.do(5*time.Hour, backups.Test, ""); d.Status.GetMissing() != nil {
		t.Error("the loss is still reported")
	}
}

func TestHolds(t *testing.T) {
	recorded := &skepv1.BackupResult{Snapshot: "a", EndedAt: timestamppb.New(at(0))}
	for name, tt := range map[string]struct {
		when          time.Duration
		foreign, want bool
	}{"older": {when: -day}, "later": {when: day, want: true}, "of another swarm": {when: day, foreign: true}, "future": {when: 3 * day}} {
		list := []*skepv1.VolumeBackup{{Snapshot: "b", Time: timestamppb.New(at(tt.when)), Foreign: tt.foreign}}
		if backups.Holds(list, recorded, at(2*day)) != tt.want {
			t.Errorf("%s: want %t", name, tt.want)
		}
	}
}

func TestFailingSinceTheFirstAttempt(t *testing.T) {
	d := newDaily(t)
	d.do(3*time.Hour, backups.Backup, "full")
	d.do(4*time.Hour, backups.Backup, "full")
	if got := d.FailingSince(at(4 * time.Hour)); !got.Equal(at(3 * time.Hour)) {
		t.Errorf("failing since %s", got)
	}
}

func TestWrongClocks(t *testing.T) {
	d := newDaily(t)
	d.do(3650*day, backups.Backup, "")
	d.do(3650*day, backups.Test, "")
	d.do(4*time.Hour, backups.Backup, "") // the next leader has the right time
	d.do(4*time.Hour, backups.Test, "")
	d.want(4*time.Hour, backups.Nothing)
	d.want(3*time.Hour+time.Minute, backups.Nothing) // a leader that is slightly behind repeats nothing
	d.want(day+3*time.Hour, backups.Backup)
}

func TestRequestDuringBackupGetsItsOwn(t *testing.T) {
	d := newDaily(t)
	d.Status.BackupsRequested++
	began := model.Clone(d.Status)
	d.Status.BackupsRequested, d.Status.AcceptSize = 2, true
	backups.Finish(d.Status, began, backups.Backup, &skepv1.BackupResult{StartedAt: timestamppb.New(at(0))})
	if !d.Status.GetAcceptSize() {
		t.Error("a backup that began earlier has used up --accept-size")
	}
	if d.do(0, backups.Backup, ""); d.Status.GetAcceptSize() {
		t.Error("--accept-size applies to later backups")
	}
}

func TestLateness(t *testing.T) {
	d := newDaily(t)
	check := func(what string, since func(time.Time) time.Time, limit, due time.Duration) {
		t.Helper()
		if early, late := since(at(limit)), since(at(limit+time.Second)); !early.IsZero() || !late.Equal(at(due)) {
			t.Errorf("%s: late since %s at the limit, and since %s after it", what, early, late)
		}
	}
	check("no backup", d.LateSince, 4*time.Hour, 3*time.Hour)
	d.Status.RunningSince = timestamppb.New(at(3 * time.Hour))
	check("a running backup", d.LateSince, day+3*time.Hour, 3*time.Hour)
	d.do(3*time.Hour, backups.Backup, "")
	check("the second backup", d.LateSince, day+4*time.Hour, day+3*time.Hour)
	check("the first test", d.UntestedSince, day+3*time.Hour, 3*time.Hour)
	d.do(4*time.Hour, backups.Test, "")
	check("the second test", d.UntestedSince, 8*day+4*time.Hour, 7*day+4*time.Hour)
}

func TestErrorsAreBoundedAndLoseTheOutput(t *testing.T) {
	text := backups.Follow(nil, &skepv1.BackupResult{Error: "the dump command exited with status 2: " + strings.Repeat("é", 5000)}).GetError()
	if got := reason.WithoutOutput(text, ""); len(text) > 1000 || got != "the dump command exited with status 2" {
		t.Errorf("%d bytes became %q", len(text), got)
	}
}

func TestFailedPauseWaitsForTheSchedule(t *testing.T) {
	d := newDaily(t)
	d.do(3*time.Hour, backups.Backup, "the pause has reached its limit")
	d.Status.Last.Final = true
	d.want(day+3*time.Hour-time.Second, backups.Nothing)
	d.want(day+3*time.Hour, backups.Backup)
}

func TestRestoreTestsDoNotRepeatInVain(t *testing.T) {
	d := newDaily(t)
	d.do(3*time.Hour, backups.Backup, "")
	d.do(3*time.Hour, backups.Test, "the test command exited with status 1")
	d.Status.LastTest.Final, d.Status.LastTest.Snapshot = true, d.Status.GetGood().GetSnapshot()
	d.want(day, backups.Nothing)
	d.do(day+3*time.Hour, backups.Backup, "")
	d.do(day+3*time.Hour, backups.Test, "no room")
	d.Status.LastTest.Skipped, d.Status.LastTest.OnlyVerified = true, true
	d.want(2*day, backups.Nothing)
	d.Status.TestsRequested++
	d.want(2*day, backups.Test)
}

func TestIntervalOfRestoreTests(t *testing.T) {
	for _, tt := range []struct {
		label string
		bytes uint64
		want  time.Duration
	}{{"", 5e6, 7 * day}, {"", 5e9, 30 * day}, {"12h", 5e9, 12 * time.Hour}, {"3M", 5e6, 90 * day}} {
		d, all := newDaily(t), labels()
		if tt.label != "" {
			all[backups.TestIntervalLabel] = tt.label
		}
		d.Config, _ = backups.ParseConfig(all)
		d.do(3*time.Hour, backups.Backup, "")
		d.do(3*time.Hour, backups.Test, "")
		d.Status.Good.Bytes = tt.bytes
		if due := at(3*time.Hour + tt.want); d.IsTestDue(due.Add(-time.Second)) || !d.IsTestDue(due) {
			t.Errorf("%q with %d bytes: the next test is not due after %s", tt.label, tt.bytes, tt.want)
		}
	}
	for _, bad := range []string{"", "0d", "weekly", "1y", "9999m", "1d,2w"} {
		wantError(t, backups.CheckLabel(backups.TestIntervalLabel, bad), "it must be")
	}
}
