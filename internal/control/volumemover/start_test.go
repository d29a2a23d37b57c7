package volumemover_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestVolumeOfAnotherTeam starts transfers for a removed service whose record still names a volume.
func TestVolumeOfAnotherTeam(t *testing.T) {
	for volume, denied := range map[string]bool{"blog_data": true, "shop_data": false, "unowned": false} {
		anna, _, state := fixture.Teams(t)
		record := &skepv1.SlotVolumes{
			Service: "shop_db", Slot: 1, Current: &skepv1.VolumeCopy{NodeId: "n1", Volumes: []*skepv1.LocalVolume{{Name: volume}}},
		}
		if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return oldslots.Put(tx, record) }); err != nil {
			t.Fatal(err)
		}
		m := volumemover.New(volumemover.Config{State: state, Random: rand.Reader})
		s, err := m.Read(anna)
		if err != nil {
			t.Fatal(err)
		}
		for _, transfer := range []*skepv1.VolumeTransfer{
			{Kind: skepv1.VolumeTransfer_MOVE},
			{Kind: skepv1.VolumeTransfer_REVERT, Volumes: []*skepv1.TransferredVolume{{Name: volume}}},
		} {
			transfer.Slots, transfer.FromNodeId = []*skepv1.Slot{volumes.SlotOf(record)}, "n1"
			_, err := m.Start(anna, s, transfer, "", true) // the others fail for want of a node that can take them
			if err == nil || strings.Contains(err.Error(), "outside the scope of user anna") != denied {
				t.Errorf("%s of %s: %v", transfer.GetKind(), volume, err)
			}
		}
	}
}
