package volumes_test

import (
	"crypto/rand"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

func node(id, hostname, addr string, state api.NodeStatus_State) *api.Node {
	return &api.Node{Id: id, Description: &api.NodeDescription{Hostname: hostname}, Status: &api.NodeStatus{State: state, Addr: addr}}
}

func data(id string) []*skepv1.LocalVolume {
	return []*skepv1.LocalVolume{{Source: "data", Name: "data", Id: id}}
}

// state returns a swarm in which slot db.1 has its volumes on the node "old", of host w1, which may be nil.
func state(t *testing.T, old *api.Node, stay bool, recorded []*skepv1.LocalVolume) *store.Snapshot {
	t.Helper()
	tx := store.Begin(store.Empty(), 1, time.Unix(1e9, 0))
	err := errors.Join(oldslots.Put(tx, &skepv1.SlotVolumes{
		Service: "db", Slot: 1, Stay: stay, Current: &skepv1.VolumeCopy{NodeId: "old", Hostname: "w1", Volumes: recorded},
	}))
	if old != nil {
		err = errors.Join(err, tx.Create(old))
	}
	if err != nil {
		t.Fatal(err)
	}
	return tx.Commit(1)
}

// report returns the slot db.1 after a node's report.
func report(t *testing.T, s *store.Snapshot, n *api.Node, have []*skepv1.LocalVolume) (slot *skepv1.SlotVolumes, repeat bool) {
	t.Helper()
	tx := store.Begin(s, 2, time.Unix(1e9, 0))
	update, repeat := volumes.Report(s, n, &skepv1.ReportVolumesRequest{Volumes: have, Complete: true})
	if _, err := update.Save(tx, rand.Reader, math.MaxInt); err != nil {
		t.Fatal(err)
	}
	return volumes.Find(tx.Snapshot(), "db", 1), repeat
}

func TestRecordFollowsItsHost(t *testing.T) {
	const ready, down = api.NodeStatus_READY, api.NodeStatus_DOWN
	lost := func() *api.Node { return node("old", "w1", "10.0.0.1", down) }
	same, other := node("new", "w1", "10.0.0.9", ready), node("new", "w9", "10.0.0.9", ready)
	tests := []struct {
		name           string
		old, reporter  *api.Node
		recorded, have []*skepv1.LocalVolume
		moves, repeat  bool
	}{
		{name: "joined again", old: lost(), reporter: same, recorded: data("a"), have: data("a"), moves: true},
		{
			name: "joined again under another name", old: lost(), reporter: node("new", "w9", "10.0.0.1", ready), recorded: data("a"),
			have: data("a"), moves: true,
		},
		{
			name: "joined before its former node is down", old: node("old", "w1", "10.0.0.1", ready), reporter: same, recorded: data("a"),
			have: data("a"), repeat: true,
		},
		{name: "its disk in another host, after a restore", reporter: other, recorded: data("a"), have: data("a"), moves: true},
		{name: "a clone of its disk", old: lost(), reporter: other, recorded: data("a"), have: data("a")},
		{name: "installed again", old: lost(), reporter: same, recorded: data("a")},
		{name: "another volume of that name", reporter: same, recorded: data("a"), have: data("b")},
		{name: "a record without ids", reporter: same, recorded: data(""), have: data("b"), moves: true},
		{name: "a record without ids, and no volume", reporter: same, recorded: data("")},
		{name: "bind mounts only", old: lost(), reporter: same, moves: true},
		{name: "bind mounts only, and another host", reporter: other},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			changed, repeat := report(t, state(t, tt.old, true, tt.recorded), tt.reporter, tt.have)
			if moves := changed.GetCurrent().GetNodeId() == "new"; moves != tt.moves || repeat != tt.repeat {
				t.Errorf("changed %v, repeat %v; want a move %v, repeat %v", changed, repeat, tt.moves, tt.repeat)
			}
		})
	}
}

func TestObsolete(t *testing.T) {
	tests := []struct {
		name string
		stay bool
		have []*skepv1.LocalVolume
		want bool
	}{
		{"the service and its volume were removed", false, nil, true},
		{"the volume is still there", false, data("a"), false},
		{"skep.stay", true, nil, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, _ := report(t, state(t, nil, tt.stay, data("a")), node("old", "w1", "10.0.0.1", api.NodeStatus_READY), tt.have)
			if (got == nil) != tt.want {
				t.Errorf("the slot has %v, want it removed: %v", got, tt.want)
			}
		})
	}
}

// A volume is known to have a driver only if a task runs on it. A task of an earlier spec says nothing about it.
func TestExternalVolume(t *testing.T) {
	mounting := func(name string) *api.TaskSpec {
		mounts := []*api.Mount{{Type: api.Mount_VOLUME, Source: name, Target: "/data"}}
		return &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Mounts: mounts}}}
	}
	for mounted, external := range map[string]bool{"data": true, "logs": false} {
		t.Run("the task mounts "+mounted, func(t *testing.T) {
			n, name := node("old", "w1", "10.0.0.1", api.NodeStatus_READY), &api.Annotations{Name: "db"}
			tx := store.Begin(state(t, n, false, data("")), 2, time.Unix(1e9, 0))
			err := errors.Join(
				tx.Create(&api.Service{Id: "s", Spec: &api.ServiceSpec{
					Annotations: name, Task: mounting("data"), Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
				}}),
				tx.Create(&api.Task{
					Id: "t", ServiceId: "s", ServiceAnnotations: name, Slot: 1, NodeId: "old", Spec: mounting(mounted),
					DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
				}))
			update, _ := volumes.Report(tx.Snapshot(), n, &skepv1.ReportVolumesRequest{Complete: true})
			if _, unsaved := update.Save(tx, rand.Reader, math.MaxInt); errors.Join(err, unsaved) != nil {
				t.Fatal(err, unsaved)
			}
			if slot := volumes.Find(tx.Snapshot(), "db", 1); volumes.Has(slot.GetCurrent(), "data") == external {
				t.Errorf("the slot is %v, want the volume to be external: %v", slot, external)
			}
		})
	}
}
