package volumemover_test

import (
	"crypto/rand"
	"errors"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestRemoveCopyOfRemovedNode deletes the record of a lost server's copy, also if its replacement has the same name.
func TestRemoveCopyOfRemovedNode(t *testing.T) {
	for _, replacement := range []string{"w1", "w2"} {
		t.Run(replacement, func(t *testing.T) {
			anna, _, state := fixture.Teams(t)
			copyOn := func(id, host string) *skepv1.VolumeCopy {
				return &skepv1.VolumeCopy{NodeId: id, Hostname: host, Volumes: []*skepv1.LocalVolume{{Source: "shop_data", Name: "shop_data", Id: id}}}
			}
			record := &skepv1.SlotVolumes{
				Service: "shop_db", Slot: 1, Stay: true, Current: copyOn("new", replacement), Others: []*skepv1.VolumeCopy{copyOn("lost", "w1")},
			}
			node := &api.Node{Id: "new", Description: &api.NodeDescription{Hostname: replacement}}
			if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
				return errors.Join(tx.Create(node), oldslots.Put(tx, record))
			}); err != nil {
				t.Fatal(err)
			}
			m := volumemover.New(volumemover.Config{State: state, Random: rand.Reader})
			req := &skepv1.RemoveVolumeRequest{Name: "shop_data", Node: "w1"}
			if _, err := m.RemoveVolume(anna, req); err != nil {
				t.Fatal(err)
			}
			if _, err := m.RemoveVolume(anna, req); err == nil {
				t.Error("a second removal succeeds")
			}
			if copies := volumes.Copies(state.View(), ""); len(copies) != 1 || copies[0].GetNodeId() != "new" {
				t.Errorf("the copies are %v", copies)
			}
		})
	}
}
