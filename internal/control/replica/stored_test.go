package replica

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
)

// TestStored reads what a stopped manager had, from a snapshot and the entries behind it.
func TestStored(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.snapshotOften()
		const last = 40
		for i := range last + 1 {
			s.write(fmt.Sprint("c", i))
		}
		n := s.leader()
		members := len(n.Members())
		n.stop()
		state, index, err := Stored(n.dir, testLog(), testKey())
		if err != nil {
			t.Fatal(err)
		}
		have := map[string]bool{}
		for _, c := range state.GetStore().GetConfigs() {
			have[c.GetId()] = true
		}
		for i := range last { // the manager may not have noted yet that the last one is agreed
			if !have[fmt.Sprint("c", i)] {
				t.Errorf("at index %d, config c%d is missing", index, i)
			}
		}
		if got := len(state.GetMembership().GetMembers()); got != members {
			t.Errorf("there are %d members, want %d", got, members)
		}
		if _, _, err := Stored(n.dir, testLog(), make([]byte, 32)); err == nil {
			t.Error("another key opens the log")
		}
	})
}

// BenchmarkStored reads the state of a large swarm, as a manager does once before an upgrade.
func BenchmarkStored(b *testing.B) {
	state := &api.Snapshot{Store: &api.StoreSnapshot{Clusters: []*api.Cluster{{Id: "c"}}}}
	for i := range 100_000 {
		id := fmt.Sprintf("%025d", i)
		state.Store.Tasks = append(state.Store.Tasks, &api.Task{
			Id: id, ServiceId: id[:22], NodeId: id, Slot: uint64(i), Meta: &api.Meta{CreatedAt: timestamppb.New(time.Unix(int64(i), 0))},
			Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Image: "registry.example/team/app:1", Env: []string{"ONE=1", "TWO=2"}, Labels: map[string]string{"a": "b"},
			}}},
			Status: &api.TaskStatus{State: api.TaskState_RUNNING, Message: "started"},
		})
	}
	dir := b.TempDir()
	if err := Restore(dir, testKey(), "node1", "10.0.0.1:2377", state, 7, testLog()); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, _, err := Stored(dir, testLog(), testKey()); err != nil {
			b.Fatal(err)
		}
	}
}
