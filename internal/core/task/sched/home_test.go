package sched

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// TestReasonOfHold checks that the orchestrator can tell a hold from the other reasons for which a task stays pending.
func TestReasonOfHold(t *testing.T) {
	for _, c := range []struct {
		held string
		want bool
	}{
		{volumespec.TransferHold + "move of volume db to node n2", true},
		{volumespec.BackupHold + "db.1", true},
		{"any other text", true},
		{"", false},
	} {
		node := &api.Node{Id: "n", Status: &api.NodeStatus{State: api.NodeStatus_READY}}
		task := &api.Task{
			Id: "t", ServiceId: "db", Slot: 1, DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
			Spec: &api.TaskSpec{
				Placement: &api.Placement{Constraints: []string{"node.id==other"}},
				Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
					Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "db", Target: "/data"}},
				}},
			},
		}
		s := New(slices.Values([]*api.Node{node}), slices.Values([]*api.Task{task}))
		s.Volumes(func(*api.Task) volumes.Location { return volumes.Location{Held: c.held} }, true)
		changes := s.Schedule(time.Unix(1e9, 0)).Changes
		if len(changes) != 1 {
			t.Fatalf("hold %q: changes %v, want one", c.held, changes)
		}
		task, _ = changes[0].Object.(*api.Task)
		if got := reason.OfTask(task).Has(reason.VolumesHeld); got != c.want {
			t.Errorf("hold %q: VolumesHeld is %v for the error %q", c.held, got, task.GetStatus().GetErr())
		}
	}
}
