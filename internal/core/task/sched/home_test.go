package sched

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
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

// TestImplicitVolumeOutlastsReboot has a slot whose last task, without any mount, has run on a node that is down.
func TestImplicitVolumeOutlastsReboot(t *testing.T) {
	node := func(id, level string, state api.NodeStatus_State) *api.Node {
		engine := &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: level}}
		return &api.Node{Id: id, Status: &api.NodeStatus{State: state}, Description: &api.NodeDescription{Engine: engine}}
	}
	nodes := []*api.Node{
		node("home", "23", api.NodeStatus_DOWN), node("older", "22", api.NodeStatus_READY), node("other", "23", api.NodeStatus_READY),
	}
	service := &api.Annotations{Name: "shop_db", Labels: map[string]string{stackname.Label: "shop"}}
	last := &api.Task{
		Id: "last", ServiceId: "db", Slot: 1, NodeId: "home", ServiceAnnotations: service,
		DesiredState: api.TaskState_SHUTDOWN, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
	}
	implicit := &api.Mount_VolumeOptions{Labels: map[string]string{volumespec.ImplicitLabel: volumespec.ImplicitKeep}}
	next := &api.Task{
		Id: "next", ServiceId: "db", Slot: 1, ServiceAnnotations: service,
		DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
		Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_db.data.{{.Task.Slot}}", Target: "/data", VolumeOptions: implicit}},
		}}},
	}
	s := New(slices.Values(nodes), slices.Values([]*api.Task{last, next}))
	for _, after := range []time.Duration{0, RebootLimit - time.Second, RebootLimit} {
		s.Expire()
		var placed string
		for _, change := range s.Schedule(time.Unix(1e9, 0).Add(after)).Changes {
			task, _ := change.Object.(*api.Task)
			placed = task.GetNodeId()
		}
		if (placed == "other") != (after == RebootLimit) {
			t.Errorf("after %v, the task is on %q", after, placed)
		}
	}
}

// A task whose predecessor has failed waits for the implicit volumes that leave a node, unless its own constraints
// have changed.
func TestImplicitVolumeLeavesWithConstraint(t *testing.T) {
	node := func(id string, labels map[string]string) *api.Node {
		engine := &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: "23"}}
		return &api.Node{
			Id: id, Spec: &api.NodeSpec{Annotations: &api.Annotations{Labels: labels}},
			Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{Engine: engine},
		}
	}
	nodes := []*api.Node{node("home", nil), node("other", map[string]string{"disk": "ssd"})}
	service := &api.Annotations{Name: "shop_db", Labels: map[string]string{stackname.Label: "shop"}}
	implicit := &api.Mount_VolumeOptions{Labels: map[string]string{volumespec.ImplicitLabel: volumespec.ImplicitKeep}}
	onSSD := &api.Placement{Constraints: []string{"node.labels.disk==ssd"}}
	spec := func(placement *api.Placement) *api.TaskSpec {
		return &api.TaskSpec{Placement: placement, Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_db.data.{{.Task.Slot}}", Target: "/data", VolumeOptions: implicit}},
		}}}
	}
	for want, before := range map[string]*api.Placement{"": onSSD, "other": nil} {
		last := &api.Task{
			Id: "last", ServiceId: "db", Slot: 1, NodeId: "home", ServiceAnnotations: service, Spec: spec(before),
			DesiredState: api.TaskState_SHUTDOWN, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
		}
		next := &api.Task{
			Id: "next", ServiceId: "db", Slot: 1, ServiceAnnotations: service, Spec: spec(onSSD),
			DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
		}
		var placed string
		for _, change := range New(slices.Values(nodes), slices.Values([]*api.Task{last, next})).Schedule(time.Unix(1e9, 0)).Changes {
			task, _ := change.Object.(*api.Task)
			placed = task.GetNodeId()
		}
		if placed != want {
			t.Errorf("after a task with the placement %v, the next is on %q", before, placed)
		}
	}
}
