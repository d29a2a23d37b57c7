package sched

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

func TestClusterVolumeGoesToOneTaskAtATime(t *testing.T) {
	node := &api.Node{
		Id: "n", Status: &api.NodeStatus{State: api.NodeStatus_READY},
		Description: &api.NodeDescription{CsiInfo: []*api.NodeCSIInfo{{PluginName: "disk"}}},
	}
	var tasks []*api.Task
	for slot, id := range []string{"first", "second"} {
		tasks = append(tasks, &api.Task{
			Id: id, ServiceId: "db", Slot: uint64(slot + 1), DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
			Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Mounts: []*api.Mount{{Type: api.Mount_CLUSTER, Source: "data", Target: "/data"}},
			}}},
		})
	}
	s := New(slices.Values([]*api.Node{node}), slices.Values(tasks))
	schedule := func() map[string]*api.Task {
		changed := map[string]*api.Task{}
		for _, c := range s.Schedule(time.Unix(1e9, 0)).Changes {
			changed[c.Object.GetId()], _ = c.Object.(*api.Task)
		}
		return changed
	}
	if got := schedule()["first"]; got.GetNodeId() != "" {
		t.Fatalf("placed without its volume: %v", got)
	}

	s.Apply(model.Event{Kind: model.Create, Table: model.Volumes, New: &api.Volume{
		Id: "v", VolumeInfo: &api.VolumeInfo{VolumeId: "1"},
		Spec: &api.VolumeSpec{Annotations: &api.Annotations{Name: "data"}, Driver: &api.Driver{Name: "disk"}},
	}})
	changed := schedule()
	first := changed["first"]
	if len(first.GetVolumes()) != 1 || !volumespec.FencedTask(first) || !strings.Contains(changed["second"].GetStatus().GetErr(), "task first") {
		t.Fatalf("after the volume was created: %v", changed)
	}

	ended := model.Clone(first)
	ended.Status.State = api.TaskState_COMPLETE
	s.Apply(model.Event{Kind: model.Update, Table: model.Tasks, Old: first, New: ended})
	if got := schedule()["second"]; len(got.GetVolumes()) != 1 {
		t.Errorf("after the first task has ended: %v", got)
	}
}
