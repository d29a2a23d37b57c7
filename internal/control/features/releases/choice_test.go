package releases_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestNeedsChoice checks which waits for data the progress of a rollout leaves to a user.
func TestNeedsChoice(t *testing.T) {
	on := func(node string, lost bool) *skepv1.VolumeCopy {
		return &skepv1.VolumeCopy{
			NodeId: node, Hostname: node, Lost: lost, Volumes: []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: "a"}},
		}
	}
	for name, c := range map[string]struct {
		copy *skepv1.VolumeCopy
		want string
	}{
		"a node that is down": {on("down", false), ""},
		"a removed node":      {on("gone", false), "shop_db.1 cannot start, because its node gone is not in the swarm"},
		"a deleted volume":    {on("up", true), "its volume on node up was deleted or replaced"},
	} {
		t.Run(name, func(t *testing.T) {
			spec := writerOf("shop_db", volumeAt("data", "/data"), fixture.WithLabel(volumespec.StayLabel, "true"))
			task := &api.Task{
				Id: "t1", ServiceId: "s1", Slot: 1, Spec: spec.GetTask(), ServiceAnnotations: spec.GetAnnotations(),
				DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
			}
			reason.SetError(task.GetStatus(), "no suitable node", reason.New(reason.NoSuitableNode, reason.VolumeNodeRequired))
			o, state := fixture.NewOps(t, fixture.Members{}, fixture.Cluster(), &api.Service{Id: "s1", Spec: spec}, task,
				fixture.Node("up", api.NodeRole_WORKER, api.NodeStatus_READY), fixture.Node("down", api.NodeRole_WORKER, api.NodeStatus_DOWN))
			if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
				return oldslots.Put(tx, &skepv1.SlotVolumes{Service: "shop_db", ServiceId: "s1", Slot: 1, Stay: true, Current: c.copy})
			}); err != nil {
				t.Fatal(err)
			}
			p, err := releases.NewHistory(o).GetRollout(t.Context(), &skepv1.GetRolloutRequest{ServiceId: "s1"})
			if got := p.GetNeedsChoice(); err != nil || (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
				t.Errorf("got %q, %v; want %q", got, err, c.want)
			}
		})
	}
}
