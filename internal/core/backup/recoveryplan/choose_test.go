package recoveryplan_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/store"
)

// replicas returns a state, and a record in which two replicas of db had a volume of the same name on different nodes.
func replicas() (*store.Snapshot, *skepv1.Recovery) {
	return store.Decode(&api.StoreSnapshot{Clusters: []*api.Cluster{{Id: "own"}}}, 1), &skepv1.Recovery{Places: []*skepv1.RecoveryPlace{
		{Name: "data", NodeId: "n1", Slots: []*skepv1.Slot{{Service: "db", Slot: 1}}},
		{Name: "data", NodeId: "n2", Slots: []*skepv1.Slot{{Service: "db", Slot: 2}}},
	}}
}

func TestChoose(t *testing.T) {
	now := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	made := func(id string, hoursAgo int, change ...func(*skepv1.VolumeBackup)) *skepv1.VolumeBackup {
		b := &skepv1.VolumeBackup{
			Snapshot: id, Swarm: "own", Volumes: []string{"data"}, Bytes: 1000, Time: timestamppb.New(now.Add(-time.Duration(hoursAgo) * time.Hour)),
		}
		for _, f := range change {
			f(b)
		}
		return b
	}
	dump := func(b *skepv1.VolumeBackup) { b.Mode, b.Volumes = string(backups.Dump), nil }
	in := func(slot uint64, all bool, list ...*skepv1.VolumeBackup) recoveryplan.Repository {
		return recoveryplan.Repository{Series: backups.Series{Service: "db", Slot: slot, All: all}, Backups: list}
	}
	type found = []recoveryplan.Repository
	for name, c := range map[string]struct {
		found       found
		want, fault string
		isDump      bool
	}{
		"the newer series": {found: found{in(1, false, made("a", 5)), in(1, true, made("b", 2))}, want: "b"},
		"one that has it":  {found: found{in(1, true, made("a", 5), made("b", 2, func(b *skepv1.VolumeBackup) { b.Volumes = nil }))}, want: "a"},
		"another replica":  {found: found{in(2, false, made("a", 1))}},
		"another swarm":    {found: found{in(1, true, made("a", 5), made("b", 2, func(b *skepv1.VolumeBackup) { b.Swarm = "x" }))}, want: "a"},
		"files and a dump": {found: found{in(1, false, made("a", 1, dump)), in(1, true, made("b", 2))}, want: "b"},
		"files that ended": {found: found{in(1, false, made("a", 1, dump)), in(1, true, made("b", 900))}, want: "a", isDump: true},
		"outdated files":   {found: found{in(1, false, made("a", 900), made("b", 1, dump))}, want: "b", isDump: true},
		"far smaller":      {found: found{in(1, true, made("a", 5), made("b", 2, func(b *skepv1.VolumeBackup) { b.Bytes = 1 }))}, fault: "a tenth"},
		"an unreadable series": {
			found: found{{Series: backups.Series{Service: "db", Slot: 1}, Err: errors.New("timeout")}, in(1, true, made("a", 900))}, fault: "timeout",
		},
	} {
		s, r := replicas()
		recoveryplan.Choose(s, r, r.GetPlaces(), c.found, now)
		p := r.GetPlaces()[0]
		isFaultRight := strings.Contains(p.GetError(), c.fault) && (c.fault == "") == (p.GetError() == "")
		if p.GetBackup().GetSnapshot() != c.want || p.GetDump() != c.isDump || !isFaultRight || !recoveries.IsPending(p) {
			t.Errorf("%s: got %v", name, p)
		}
	}
}

// TestReplicasWaitForTheirOwnData: a service that is newer than the record must not start on an empty volume either.
func TestReplicasWaitForTheirOwnData(t *testing.T) {
	s, r := replicas()
	r.Places[0].Outcome = skepv1.RecoveryPlace_RESTORED
	for _, c := range []struct {
		service, volume string
		slot            uint64
		waits           bool
	}{{"db", "data", 1, false}, {"db", "data", 2, true}, {"renamed", "data", 1, true}, {"web", "other", 1, false}} {
		container := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: c.volume}}}
		spec := &api.ServiceSpec{Annotations: &api.Annotations{Name: c.service}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}}}
		if got := recoveries.Awaited(s, r, spec, c.slot); len(got) > 0 != c.waits {
			t.Errorf("%s.%d waits for %v", c.service, c.slot, got)
		}
	}
}

// TestIncompleteCopyOfTarget: a repository that is missing passed for data without a backup.
func TestIncompleteCopyOfTarget(t *testing.T) {
	s, r := replicas()
	now, slot := time.Now(), &skepv1.Slot{Service: "db", Slot: 1}
	tx := store.Begin(s, 2, now)
	good := &skepv1.BackupResult{Snapshot: "a", Volumes: []string{"data"}, StartedAt: timestamppb.New(now), EndedAt: timestamppb.New(now)}
	if err := errors.Join(backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: slot, Target: "nas", Good: good})); err != nil {
		t.Fatal(err)
	}
	recoveryplan.Choose(tx.Commit(2), r, r.GetPlaces(), []recoveryplan.Repository{{Target: "nas", Series: backups.OwnSeries(slot)}}, now)
	if p := r.GetPlaces()[0]; !strings.Contains(p.GetError(), "lacks its backup") || r.GetPlaces()[1].GetError() != "" {
		t.Errorf("the places are %v", r.GetPlaces())
	}
}
