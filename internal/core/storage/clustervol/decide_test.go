package clustervol

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

func testVolume(name string, scope api.VolumeAccessMode_Scope, sharing api.VolumeAccessMode_Sharing) *api.Volume {
	return &api.Volume{
		Id: name, VolumeInfo: &api.VolumeInfo{VolumeId: "disk-" + name},
		Spec: &api.VolumeSpec{
			Annotations: &api.Annotations{Name: name}, Driver: &api.Driver{Name: "disk"}, Group: "g",
			AccessMode: &api.VolumeAccessMode{Scope: scope, Sharing: sharing},
		},
	}
}

func testNode(id string) *api.Node {
	return &api.Node{
		Id: id, Status: &api.NodeStatus{State: api.NodeStatus_READY}, Spec: new(api.NodeSpec),
		Description: &api.NodeDescription{CsiInfo: []*api.NodeCSIInfo{{
			PluginName: "disk:latest", NodeId: "host-" + id, AccessibleTopology: &api.Topology{Segments: map[string]string{"zone": id}},
		}}},
	}
}

// testTask returns a task of a service that should run, with one mount. With a node, it runs there and has a volume.
func testTask(service string, slot uint64, source, node, volume string) *api.Task {
	t := &api.Task{
		Id: fmt.Sprint(service, slot, node), ServiceId: service, ServiceAnnotations: &api.Annotations{Name: service}, Slot: slot, NodeId: node,
		DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_PENDING},
		Spec: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Mounts: []*api.Mount{{Type: api.Mount_CLUSTER, Source: source, Target: "/data"}},
		}}},
	}
	if node != "" {
		t.Status.State, t.Volumes = api.TaskState_RUNNING, []*api.VolumeAttachment{{Id: volume, Source: source, Target: "/data"}}
		model.SetTaskLabel(t, volumespec.VolumeFenceLabel, "true")
	}
	return t
}

// world is a swarm with one volume, and the storage behind it.
type world struct {
	volume  *api.Volume
	nodes   map[string]*api.Node
	tasks   map[string]*api.Task
	removed map[string]time.Time
	now     time.Time
	// attached holds the driver's IDs of the nodes that the storage is attached to, and writing the nodes that write.
	attached, writing map[string]bool
}

func newWorld() *world {
	return &world{
		volume: testVolume("v", api.VolumeAccessMode_SINGLE_NODE, api.VolumeAccessMode_ALL), now: time.Unix(1e9, 0),
		nodes: map[string]*api.Node{"a": testNode("a"), "b": testNode("b"), "c": testNode("c")},
		tasks: map[string]*api.Task{}, removed: map[string]time.Time{}, attached: map[string]bool{}, writing: map[string]bool{},
	}
}

func (w *world) apply(changes []model.Change) {
	for _, c := range changes {
		switch o := c.Object.(type) {
		case *api.Task:
			w.tasks[o.GetId()] = o
		case *api.Volume:
			w.volume = o
			if c.Kind == model.Remove {
				w.volume = nil
			}
		}
	}
}

func (w *world) decide() model.Plan {
	view := View{
		Volume: w.volume, HasController: true,
		Node: func(id string) *api.Node { return w.nodes[id] }, Removed: func(id string) time.Time { return w.removed[id] },
	}
	for _, id := range slices.Sorted(maps.Keys(w.tasks)) {
		view.Tasks = append(view.Tasks, w.tasks[id])
	}
	p := Decide(view, w.now)
	w.apply(p.Changes)
	return p
}

// call makes the first call that the volume asks for. Its result is lost unless stored is set, as at a leader change.
func (w *world) call(stored bool) {
	calls := Calls(w.volume)
	if len(calls) == 0 {
		return
	}
	c := calls[0]
	w.attached[c.DriverNodeID] = true
	if c.Action == Detach {
		delete(w.attached, c.DriverNodeID)
	}
	if stored {
		w.apply(Record(w.volume, c, Result{}))
	}
}

// work lets a connected node stop and start its task, and release the volume.
func (w *world) work(node string) {
	if w.nodes[node].GetStatus().GetState() != api.NodeStatus_READY {
		return
	}
	a, release := Assignment(w.volume, node)
	if w.tasks[node].GetDesiredState() != api.TaskState_RUNNING {
		delete(w.tasks, node)
		delete(w.writing, node)
	} else if a != nil && !release {
		w.writing[node] = true
	}
	if release && !w.writing[node] {
		w.volume = Released(w.volume, node)
	}
}

// TestNeverAttachedTwice places tasks without the scheduler's checks, and loses nodes and the results of calls.
func TestNeverAttachedTwice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld()
		pick := func(t *rapid.T) string { return rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "node") }
		start := func(node string) {
			w.tasks[node] = testTask("db", 1, "v", node, "v")
			w.tasks[node].Id = node
		}
		t.Repeat(map[string]func(*rapid.T){
			"start": func(t *rapid.T) {
				if node := pick(t); w.tasks[node] == nil && w.nodes[node].GetStatus().GetState() == api.NodeStatus_READY {
					start(node)
				}
			},
			"stop": func(t *rapid.T) {
				if task := w.tasks[pick(t)]; task != nil {
					task.DesiredState = api.TaskState_SHUTDOWN
				}
			},
			"cut": func(t *rapid.T) {
				if n := w.nodes[pick(t)]; n != nil {
					n.Status.State = api.NodeStatus_DOWN
				}
			},
			"expire": func(t *rapid.T) {
				if n := w.nodes[pick(t)]; n.GetStatus().GetState() == api.NodeStatus_DOWN {
					n.Status.Message = nodespec.LeasesOver
					delete(w.writing, n.GetId())
				}
			},
			"return": func(t *rapid.T) {
				if n := w.nodes[pick(t)]; n != nil {
					n.Status = &api.NodeStatus{State: api.NodeStatus_READY}
				}
			},
			"remove": func(*rapid.T) {
				if w.nodes["c"] != nil {
					delete(w.nodes, "c")
					w.removed["c"] = w.now
				}
			},
			"wait": func(*rapid.T) {
				w.now = w.now.Add(20 * time.Second)
				if w.nodes["c"] == nil && w.now.Sub(w.removed["c"]) >= nodespec.FenceLease {
					delete(w.writing, "c")
				}
			},
			"run": func(t *rapid.T) {
				w.decide()
				w.call(rapid.Bool().Draw(t, "stored"))
				w.work(pick(t))
			},
			"": func(t *rapid.T) {
				if len(w.attached) > 1 || len(w.writing) > 1 {
					t.Fatalf("attached to %v, written by %v", w.attached, w.writing)
				}
				for node := range w.writing {
					if !w.attached["host-"+node] {
						t.Fatalf("detached while %s writes", node)
					}
				}
			},
		})
		// Whatever has happened, the volume reaches the only node that needs it.
		w.nodes["a"], w.nodes["b"], w.now = testNode("a"), testNode("b"), w.now.Add(time.Minute)
		if n := w.nodes["c"]; n != nil {
			n.Status = &api.NodeStatus{State: api.NodeStatus_DOWN, Message: nodespec.LeasesOver}
		}
		delete(w.tasks, "b")
		start("a")
		for range 8 {
			w.decide()
			w.call(true)
			w.work("a")
			w.work("b")
		}
		if !w.writing["a"] || len(w.attached) != 1 || len(w.decide().Changes) > 0 {
			t.Fatalf("attached to %v, written by %v: %v", w.attached, w.writing, w.volume)
		}
	})
}

func TestRemovedNodeKeepsVolumeForItsLease(t *testing.T) {
	w := newWorld()
	w.tasks["a"] = testTask("db", 1, "v", "a", "v")
	w.decide()
	w.call(true)
	delete(w.nodes, "a")
	w.removed["a"] = w.now
	p := w.decide()
	if want := w.now.Add(45 * time.Second); !p.Wake.Equal(want) || len(Calls(w.volume)) > 0 {
		t.Fatalf("wake at %v with calls %v, want %v and none", p.Wake, Calls(w.volume), want)
	}
	w.now = p.Wake
	w.decide()
	if got, want := Calls(w.volume), []Call{{Action: Detach, NodeID: "a", DriverNodeID: "host-a"}}; !slices.Equal(got, want) {
		t.Errorf("calls %v, want %v", got, want)
	}
}

func TestRejoinedNodeWaitsForItsOldAttachment(t *testing.T) {
	w := newWorld()
	w.volume = testVolume("v", api.VolumeAccessMode_MULTI_NODE, api.VolumeAccessMode_ALL)
	w.tasks["a"] = testTask("db", 1, "v", "a", "v")
	w.decide()
	w.call(true)
	delete(w.nodes, "a")
	w.removed["a"], w.nodes["b"].Description.CsiInfo[0].NodeId = w.now, "host-a"
	w.tasks["b"] = testTask("db", 1, "v", "b", "v")
	for range 8 {
		w.decide()
		w.call(true)
		w.work("b")
		w.now = w.now.Add(15 * time.Second)
		if w.writing["b"] && !w.attached["host-a"] {
			t.Fatal("the volume was detached while the node writes")
		}
	}
	if !w.writing["b"] {
		t.Errorf("the node never got the volume: %v", w.volume)
	}
}

func TestFailuresWithChangingText(t *testing.T) {
	w := newWorld()
	w.volume.Spec.CapacityRange = &api.CapacityRange{RequiredBytes: 100}
	first := w.now
	for i := range 3 {
		w.apply(Record(w.volume, Call{Action: Grow}, Result{Failure: fmt.Sprint("request ", i)}))
		w.volume.Meta, w.now = &api.Meta{UpdatedAt: timestamppb.New(w.now)}, w.now.Add(30*time.Second)
		if w.decide(); !FailingSince(w.volume).Equal(first) {
			t.Errorf("after failure %d it has been failing since %s, want %s", i, FailingSince(w.volume), first)
		}
	}
	w.apply(Record(w.volume, Call{Action: Grow, Size: 100}, Result{}))
	if w.decide(); note(w.volume, failingKey) != "" {
		t.Error("the time of the first failure outlasts the failures")
	}
}

func TestRemovalOfVolumeThatMayExist(t *testing.T) {
	create := Call{Action: Create}
	for name, c := range map[string]struct {
		requested bool
		result    Result
		want      []Call // nil if the record is gone
	}{
		"never requested": {},
		"refused":         {true, Result{Failure: "bad option", Refused: true}, nil},
		"timed out":       {true, Result{Failure: "timeout"}, []Call{create}},
		"created":         {true, Result{Info: &api.VolumeInfo{VolumeId: "x"}}, []Call{{Action: Delete}}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			w.volume.VolumeInfo = nil
			if Recorded(w.volume, create) {
				t.Error("the volume may be created before the intent is stored")
			}
			if c.requested {
				w.decide()
			}
			w.volume.PendingDelete = true
			w.decide()
			w.apply(Record(w.volume, create, c.result))
			if got := Calls(w.volume); !slices.Equal(got, c.want) || (w.volume == nil) != (c.want == nil) {
				t.Errorf("calls %v of volume %v, want %v", got, w.volume, c.want)
			}
		})
	}
}

func TestGrowth(t *testing.T) {
	w := newWorld()
	w.tasks["a"] = testTask("db", 1, "v", "a", "v")
	w.volume.Spec.CapacityRange = &api.CapacityRange{RequiredBytes: 100}
	w.decide()
	w.call(true)
	grow := Call{Action: Grow, Size: 100}
	w.apply(Record(w.volume, grow, Result{Failure: "full"}))
	if again := Record(w.volume, grow, Result{Failure: "full"}); Failure(w.volume) != "full" || again != nil {
		t.Errorf("failure %q, and a repeated one writes %v", Failure(w.volume), again)
	}
	w.apply(Record(w.volume, grow, Result{Capacity: 128, Expand: true}))
	if a, _ := Assignment(w.volume, "a"); ExpandTo(a) != 100 || w.volume.GetVolumeInfo().GetCapacityBytes() != 128 || Failure(w.volume) != "" || Calls(w.volume) != nil {
		t.Errorf("after the growth: %v", w.volume)
	}
}

func TestDrainEvictsTasks(t *testing.T) {
	w := newWorld()
	task := testTask("db", 1, "v", "a", "v")
	w.tasks[task.GetId()] = task
	w.volume.Spec.Availability = api.VolumeSpec_DRAIN
	w.decide()
	if got := w.tasks[task.GetId()]; got.GetDesiredState() != api.TaskState_SHUTDOWN || !workload.Evicted(got) || Calls(w.volume) != nil {
		t.Errorf("task %v, calls %v", got, Calls(w.volume))
	}
}
