package backups_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
)

// recovered returns the state of a swarm that was recovered from another at a time.
func recovered(t *testing.T, from *store.Snapshot, when time.Duration, others ...*skepv1.BackupWriter) *store.Snapshot {
	t.Helper()
	return edited(t, from, func(tx *store.Tx) error {
		_, err := backups.BeginGeneration(tx, rand.Reader, at(when), others...)
		return err
	})
}

func write(by *store.Snapshot, when time.Duration) *skepv1.BackupWriter {
	return &skepv1.BackupWriter{Swarm: backups.OwnerOf(by).Name, Time: timestamppb.New(at(when))}
}

func TestOldServerReturns(t *testing.T) {
	old := swarmWith(t, true, nil)
	next := recovered(t, old, day+time.Hour)
	list := sized(1, 1, 1, 1)
	for i, by := range []*store.Snapshot{old, old, next, old} {
		list[i].Swarm = backups.OwnerOf(by).Name
	}

	backups.Annotate(list, backups.OwnerOf(next), nil)
	for selector, want := range map[*skepv1.BackupSelector]string{{}: "ab2", {At: list[1].GetTime()}: "ab1", {Snapshot: "ab3"}: "ab3"} {
		if got, err := backups.Select(list, selector, at(9*day)); got.GetSnapshot() != want {
			t.Errorf("%v selects %q, want %s: %v", selector, got.GetSnapshot(), want, err)
		}
	}
	if list[1].GetForeign() || !list[3].GetForeign() {
		t.Errorf("only the backups from before the recovery are the new swarm's: %v", list)
	}
	for name, tt := range map[string]struct {
		state *store.Snapshot
		want  *skepv1.VolumeBackup
	}{"old": {old, list[2]}, "recovered": {next, list[3]}} {
		if got := backups.OwnerOf(tt.state).SecondWriter(backups.Writes(list)...); got.GetTime() != tt.want.GetTime() {
			t.Errorf("the %s swarm sees the second writer %v", name, got)
		}
	}
	if got := backups.OwnerOf(next).SecondWriter(backups.Writes(list[:3])...); got != nil {
		t.Errorf("before the old server has returned, there is the second writer %v", got)
	}

	claimed := backups.OwnerOf(recovered(t, old, 4*day))
	if claimed.SecondWriter(backups.Writes(list)...) != nil || !claimed.Owns(list[3].GetSwarm(), at(3*day)) || claimed.Owns(list[2].GetSwarm(), at(2*day)) {
		t.Errorf("after its claim, the old swarm is %v", claimed)
	}
}

func TestGenerationFollowsDespiteASlowClock(t *testing.T) {
	old := swarmWith(t, true, nil)
	first := recovered(t, old, 9*day)
	if second := recovered(t, old, day, write(first, 9*day)); !backups.Follows(backups.OwnerOf(second).Name, backups.OwnerOf(first).Name) {
		t.Errorf("%v does not follow %v", backups.OwnerOf(second), backups.OwnerOf(first))
	}
}

func TestSilentSecondWriter(t *testing.T) {
	old := swarmWith(t, true, nil)
	next := recovered(t, old, day)
	isReported := func(s, other *store.Snapshot, when time.Duration) bool {
		return backups.ActiveSecondWriter(s, &skepv1.BackupTarget{SecondWriter: write(other, 2*day)}, at(when)) != nil
	}
	if !isReported(next, old, 3*day) || isReported(next, old, 5*day) {
		t.Error("an earlier generation is not reported for two days")
	}
	if !isReported(old, next, 99*day) {
		t.Error("a later generation is not reported until the claim")
	}
}

func TestStatesOfOtherGenerationsStay(t *testing.T) {
	old := swarmWith(t, true, nil)
	next := recovered(t, old, 3*day-time.Hour)
	var all []backups.Snapshot
	for n := range 10 {
		for _, by := range []*store.Snapshot{old, next} {
			if by == old || n >= 3 {
				tags := []string{backups.Extra.Tag() + "=" + backups.OwnerOf(by).Name}
				all = append(all, backups.Snapshot{ID: fmt.Sprintf("%t-%d", by == old, n), Time: at(time.Duration(n) * day), Tags: tags})
			}
		}
	}
	for s, want := range map[*store.Snapshot]string{next: "true-0 true-1 true-2 false-3", old: "true-0 true-1 true-2 true-3"} {
		if got := strings.Join(backups.Extra.Expired(all, backups.OwnerOf(s), at(10*day)), " "); got != want {
			t.Errorf("%s deletes %q, want %q", backups.OwnerOf(s).Name, got, want)
		}
	}
}

func TestOldStateDoesNotHideNewerBackups(t *testing.T) {
	old := swarmWith(t, true, nil)
	list := sized(1, 1)
	list[0].Swarm, list[1].Swarm = backups.OwnerOf(old).Name, backups.OwnerOf(recovered(t, old, time.Hour)).Name
	backups.Annotate(list, backups.OwnerOf(recovered(t, old, 2*day)), nil)
	_, err := backups.Select(list, nil, at(3*day))
	wantError(t, err, "another swarm")
}
