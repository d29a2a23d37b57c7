package restores_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestDataNewerThanState: a password came back old, beside newer data, without a warning.
func TestDataNewerThanState(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, hour(20).AsTime())
	if err := restores.MarkState(tx, rand.Reader, hour(10).AsTime()); err != nil {
		t.Fatal(err)
	}
	restored := tx.Commit(1)
	tx = store.Begin(restored, 2, hour(22).AsTime())
	if err := restores.MarkState(tx, rand.Reader, hour(20).AsTime()); err != nil {
		t.Fatal(err)
	}
	again := tx.Commit(2)
	for name, c := range map[string]struct {
		state *store.Snapshot
		at    int
		want  bool
	}{
		"before the state":  {restored, 9, false},
		"after the state":   {restored, 11, true},
		"after the restore": {restored, 21, false},
		"restored again":    {again, 11, true},
		"never restored":    {store.Empty(), 11, false},
	} {
		b := &skepv1.VolumeBackup{Snapshot: "aa", Time: hour(c.at)}
		list := &skepv1.ListVolumeBackupsResponse{
			Slot: slotOf("db"), Backups: []*skepv1.VolumeBackup{b}, RestoredState: restores.RestoredState(c.state),
		}
		warnings, err := restores.Check(c.state, list, b, new(skepv1.RestoreVolumeRequest))
		if got := strings.Contains(strings.Join(warnings, ""), "newer than the swarm's restored state"); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v", name, warnings, err)
		}
	}
}
