package preview_test

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestDrainWaitsForDataOnLostNode checks that a drain does not end because the node with the data has gone down.
func TestDrainWaitsForDataOnLostNode(t *testing.T) {
	for mode, waits := range map[string]bool{nodespec.DrainPaced: true, nodespec.DrainForced: false} {
		n := fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_DOWN)
		n.Spec.Availability, n.Spec.Annotations = api.NodeSpec_DRAIN, &api.Annotations{Labels: map[string]string{nodespec.DrainLabel: mode}}
		state := fixture.NewState(t, fixture.Cluster(), n,
			fixture.Service("s", "db", fixture.WithLabel(volumespec.StayLabel, "true"), fixture.WithLabel(volumespec.MoveDataLabel, "true")))
		s, err := state.Update(t.Context(), func(tx *store.Tx) error {
			return oldslots.Put(tx, &skepv1.SlotVolumes{Service: "db", Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{NodeId: "n1"}})
		})
		if err != nil {
			t.Fatal(err)
		}
		if left := preview.Draining(s, s.Node("n1"), time.Now()); (len(left) == 1) != waits {
			t.Errorf("a %s drain waits for %+v", mode, left)
		}
		if plan := preview.PlanNode(s, s.Node("n1"), time.Now()); len(plan) != 1 || plan[0].Blocked == "" {
			t.Errorf("the plan is %+v", plan)
		}
	}
}
