package restores_test

import (
	"crypto/rand"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestFindSeries looks for the backups of removed services. Two replicas have volumes of the same name.
func TestFindSeries(t *testing.T) {
	state := fixture.NewState(t, fixture.Cluster())
	if _, err := state.Update(t.Context(), func(tx *store.Tx) (err error) {
		var records []*skepv1.SlotVolumes
		for _, r := range []struct {
			service      string
			slot         uint64
			node, volume string
			good         *skepv1.BackupResult
		}{
			{"etcd", 1, "n1", "data", &skepv1.BackupResult{Volumes: []string{"data"}}},
			{"etcd", 2, "n2", "data", &skepv1.BackupResult{Volumes: []string{"data"}}},
			{"app", 1, "n1", "files", &skepv1.BackupResult{Volumes: []string{"files", "rows"}, Directories: []string{"/srv/app"}}},
			{"db", 1, "n1", "rows", nil},
		} {
			current := &skepv1.VolumeCopy{NodeId: r.node, Volumes: []*skepv1.LocalVolume{{Source: r.volume, Name: r.volume}}}
			record := &skepv1.SlotVolumes{Service: r.service, Slot: r.slot, Current: current}
			records = append(records, record)
			if r.good != nil {
				err = errors.Join(err, backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: volumes.SlotOf(record), All: true, Good: r.good}))
			}
		}
		return errors.Join(err, oldslots.Put(tx, records...))
	}); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][]string{
		"etcd.2":   {"all/etcd.2", "volumes/etcd.2"},
		"db":       {"all/app.1", "volumes/db.1", "all/db.1"},
		"rows":     {"all/app.1", "volumes/db.1", "all/db.1"},
		"/srv/app": {"all/app.1", "volumes/app.1"},
		"unknown":  {"volumes/unknown.1", "all/unknown.1"},
	} {
		subject, err := restores.Find(state.View(), name)
		var got []string
		for _, series := range subject.Series {
			got = append(got, series.Path())
		}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
	}
}
