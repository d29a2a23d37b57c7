package transfers_test

import (
	"crypto/rand"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// world has the nodes n1, n2 and n3, with 4 GB each.
type world struct {
	t   *testing.T
	s   *store.Snapshot
	now time.Time
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, s: store.Empty(), now: time.Unix(1e9, 0)}
	for _, id := range []string{"n1", "n2", "n3"} {
		w.put(&api.Node{Id: id, Spec: new(api.NodeSpec), Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{
			Hostname: id, Resources: &api.Resources{MemoryBytes: 4e9},
			Engine: &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)}},
		}})
	}
	return w
}

func (w *world) write(f func(*store.Tx) error) {
	w.t.Helper()
	tx := store.Begin(w.s, w.s.Index()+1, w.now)
	if err := f(tx); err != nil {
		w.t.Fatal(err)
	}
	w.s = tx.Commit(w.s.Index() + 1)
}

func (w *world) put(o model.Object) {
	w.t.Helper()
	w.write(func(tx *store.Tx) error {
		if w.s.Get(model.TableOf(o), o.GetId()) != nil {
			return tx.Update(o)
		}
		return tx.Create(o)
	})
}

func (w *world) editNode(id string, edit func(*api.Node)) {
	n := model.Clone(w.s.Node(id))
	edit(n)
	w.put(n)
}

// service adds a service with skep.stay and skep.move, whose tasks run on n1. A mount is a volume, or a directory if it
// begins with a slash, and may end in :ro.
func (w *world) service(name string, replicas uint64, mounts string, edits ...func(*api.ServiceSpec)) {
	w.t.Helper()
	c := new(api.ContainerSpec)
	for i, text := range strings.Fields(mounts) {
		source, readOnly := strings.CutSuffix(text, ":ro")
		m := &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: fmt.Sprint("/", i), Readonly: readOnly}
		if strings.HasPrefix(source, "/") {
			m.Type = api.Mount_BIND
		}
		c.Mounts = append(c.Mounts, m)
	}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: map[string]string{volumespec.StayLabel: "true", volumespec.MoveDataLabel: "true"}},
		Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: c}},
		Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
	}
	for _, edit := range edits {
		edit(spec)
	}
	w.put(&api.Service{Id: name, Spec: spec})
	for slot := range replicas {
		w.task(name, slot+1, "n1")
	}
	w.write(func(tx *store.Tx) error {
		_, err := volumes.Observe(w.s, w.s.Service(name), w.now).Save(tx, rand.Reader, math.MaxInt)
		return err
	})
}

func (w *world) task(service string, slot uint64, node string) {
	spec := w.s.Service(service).GetSpec()
	w.put(&api.Task{
		Id: fmt.Sprint(service, slot, node), ServiceId: service, Slot: slot, NodeId: node, Spec: spec.GetTask(),
		ServiceAnnotations: spec.GetAnnotations(), DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
	})
}

// plan returns the move of slot 1 of a service for a drain.
func (w *world) plan(service string) (*skepv1.VolumeTransfer, error) {
	t, err := transfers.New(w.s, skepv1.VolumeTransfer_MOVE, &skepv1.Slot{Service: service, Slot: 1})
	t.Id, t.Drain = "move-"+service, true
	if err == nil {
		err = transfers.Gather(w.s, t)
	}
	if err != nil {
		return nil, err
	}
	to, err := transfers.Place(w.s, sched.New(w.s.Nodes(), w.s.Tasks()), t, nil)
	t.ToNodeId, t.To = to.GetId(), to.GetId()
	if err != nil {
		return nil, err
	}
	for _, v := range t.GetVolumes() {
		v.OldId, v.NewId = "old", "new"
	}
	return t, transfers.Gather(w.s, t)
}

func (w *world) begin(service string) *skepv1.VolumeTransfer {
	w.t.Helper()
	w.editNode("n1", func(n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
	t, err := w.plan(service)
	w.write(func(tx *store.Tx) error {
		if err != nil {
			return err
		}
		return transfers.Begin(tx, rand.Reader, t)
	})
	return t
}

func (w *world) advance(t *skepv1.VolumeTransfer, steps int) {
	w.t.Helper()
	for range steps {
		w.write(func(tx *store.Tx) error { return transfers.Advance(tx, rand.Reader, transfers.Reload(w.s, t)) })
	}
}

func (w *world) want(t *skepv1.VolumeTransfer, at transfers.Times, want transfers.Action) {
	w.t.Helper()
	if got, why := transfers.Decide(w.s, transfers.Reload(w.s, t), at); got != want {
		w.t.Errorf("the action is %d (%s), want %d", got, why, want)
	}
}

func reserving(bytes int64) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) {
		s.Task.Resources = &api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: bytes}}
	}
}

func TestSlotsThatShareVolumesMoveTogether(t *testing.T) {
	w := newWorld(t)
	w.service("a", 1, "x /etc/localtime:ro")
	w.service("b", 1, "x y")
	w.service("c", 1, "y z x:ro")
	w.service("other", 1, "w")
	move := w.begin("a")
	if got := fmt.Sprint(transfers.Names(move), len(move.GetSlots())); got != "[x y z] 3" {
		t.Fatalf("the move has the volumes and slots %s", got)
	}
	w.advance(move, 2)
	for task := range w.s.Tasks() {
		record := volumes.Find(w.s, task.GetServiceId(), 1)
		if stops := task.GetServiceId() != "other"; stops != workload.Evicted(task) || stops != (record.GetHeld() != "") ||
			record.GetCurrent().GetNodeId() != "n1" {
			t.Errorf("before the switch, task %s is to be %s, with the record %v", task.GetId(), task.GetDesiredState(), record)
		}
	}
	w.advance(move, 1)
	if c := volumes.Find(w.s, "c", 1); c.GetHeld() != "" || c.GetCurrent().GetNodeId() != move.GetToNodeId() ||
		len(c.GetCurrent().GetVolumes()) != 3 || c.GetCurrent().GetVolumes()[0].GetId() != "new" {
		t.Errorf("after the switch, the record is %v", c)
	}
}

func TestRefusals(t *testing.T) {
	for want, setUp := range map[string]func(*world){
		"bind mounts cannot move":       func(w *world) { w.service("db", 1, "data /srv") },
		"take the node out of the name": func(w *world) { w.service("db", 1, "data-{{.Node.Hostname}}") },
		"insufficient resources on 2 nodes": func(w *world) { // each would fit by itself
			w.service("db", 1, "data", reserving(3e9))
			w.service("web", 1, "data", reserving(3e9))
		},
		"no other node is available": func(w *world) {
			w.service("db", 1, "data")
			for _, id := range []string{"n2", "n3"} {
				w.editNode(id, func(n *api.Node) { n.Description.Engine.Labels = nil })
			}
		},
		"node n1 runs Docker Engine": func(w *world) {
			w.service("db", 1, "data")
			w.editNode("n1", func(n *api.Node) { n.Description.Engine.Labels = nil })
		},
	} {
		w := newWorld(t)
		setUp(w)
		if _, err := w.plan("db"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestMovesReserveRoom(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"a", "b", "c"} {
		w.service(name, 1, name+"-data", reserving(3e9))
	}
	if a, b := w.begin("a"), w.begin("b"); a.GetToNodeId() == b.GetToNodeId() {
		t.Errorf("both move to node %s", a.GetToNodeId())
	}
	if move, err := w.plan("c"); err == nil {
		t.Errorf("a third moves to node %s", move.GetToNodeId())
	}
}

func TestDrainMovesOneSlotAtATime(t *testing.T) {
	w := newWorld(t)
	w.service("db", 2, "data-{{.Task.Slot}}", func(s *api.ServiceSpec) { s.Annotations.Labels[workload.MinReadyLabel] = "1" })
	move := w.begin("db")
	mayBegin := func() bool {
		return slices.ContainsFunc(transfers.Drains(w.s), func(d transfers.Drain) bool { return d.Wait == "" })
	}
	second := model.Clone(w.s.Task("db2n1"))
	second.Status.Err = workload.NotReady
	if w.put(second); !strings.Contains(transfers.Obstacle(w.s, move), workload.MinReadyLabel) {
		t.Error("the only ready task may stop")
	}
	second = model.Clone(w.s.Task("db2n1"))
	second.Status.Err = ""
	w.put(second)
	if w.advance(move, 3); mayBegin() {
		t.Error("the second slot may move before the first runs again")
	}
	move = transfers.Reload(w.s, move)
	move.RanAt = timestamppb.New(w.now)
	if w.write(func(tx *store.Tx) error { return transfers.Put(tx, rand.Reader, move) }); !mayBegin() {
		t.Error("the second slot may not move")
	}
}

// A service that begins to use the volume during the copy moves too, unless it brings a volume that has not been copied.
func TestNewUserDuringMove(t *testing.T) {
	w := newWorld(t)
	w.service("db", 1, "data")
	move := w.begin("db")
	w.want(move, transfers.Times{}, transfers.Proceed)
	w.service("late", 1, "data")
	w.advance(move, 3)
	if c := volumes.Find(w.s, "late", 1).GetCurrent(); c.GetNodeId() != move.GetToNodeId() {
		t.Errorf("the new service has %v", c)
	}

	w = newWorld(t)
	w.service("db", 1, "data")
	move = w.begin("db")
	w.service("late", 1, "data logs")
	w.want(move, transfers.Times{}, transfers.GiveUp)
	tx := store.Begin(w.s, w.s.Index()+1, w.now)
	if err := transfers.Advance(tx, rand.Reader, move); err == nil {
		t.Error("the move has advanced")
	}
}

func TestOldCopyIsKeptUntilTheNewOneHasRunForADay(t *testing.T) {
	w := newWorld(t)
	w.service("db", 1, "data")
	w.service("migrate", 1, "data") // it has done its work, and does not run again
	done := model.Clone(w.s.Task("migrate1n1"))
	done.DesiredState, done.Status.State = api.TaskState_SHUTDOWN, api.TaskState_COMPLETE
	w.put(done)
	move := w.begin("db")
	w.advance(move, 3)
	edit := func(change func(*skepv1.VolumeTransfer)) {
		stored := transfers.Reload(w.s, move)
		change(stored)
		w.write(func(tx *store.Tx) error { return transfers.Put(tx, rand.Reader, stored) })
	}
	week := transfers.Times{Clock: w.now.Add(7 * transfers.KeepOld), Leading: transfers.KeepOld}
	w.want(move, week, transfers.CleanUp)
	edit(func(t *skepv1.VolumeTransfer) { t.Cleanup = false })
	w.want(move, week, transfers.Wait) // no task has run
	w.task("db", 1, move.GetToNodeId())
	w.want(move, week, transfers.NoteRunning)
	edit(func(t *skepv1.VolumeTransfer) { t.RanAt = timestamppb.New(w.now) })
	w.want(move, transfers.Times{Clock: w.now.Add(transfers.KeepOld - time.Minute), Leading: week.Leading}, transfers.Wait)
	w.want(move, transfers.Times{Clock: week.Clock, Leading: time.Minute}, transfers.Wait) // its clock may be wrong
	w.want(move, week, transfers.Purge)
	w.editNode(move.GetToNodeId(), func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
	w.want(move, week, transfers.Wait)
}

func TestRestoreWaitsUntilALostNodeIsRemoved(t *testing.T) {
	w := newWorld(t)
	w.service("db", 1, "data")
	w.editNode("n1", func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
	restore, err := transfers.New(w.s, skepv1.VolumeTransfer_RESTORE, &skepv1.Slot{Service: "db", Slot: 1})
	if err != nil {
		t.Fatal(err)
	}
	restore.ToNodeId, restore.Volumes = "n2", []*skepv1.TransferredVolume{{Name: "data"}}
	if err := transfers.CheckStart(w.s, restore); err == nil || !strings.Contains(err.Error(), "skep nodes rm") {
		t.Errorf("while the task may still run: %v", err)
	}
	w.write(func(tx *store.Tx) error { return tx.Remove(model.Nodes, "n1") })
	if err := transfers.CheckStart(w.s, restore); err != nil {
		t.Error(err)
	}
}

// On a new swarm, a service must not start empty because its restore has failed.
func TestFailedRestoreKeepsASlotWithoutDataHeld(t *testing.T) {
	w := newWorld(t)
	restore, _ := transfers.New(w.s, skepv1.VolumeTransfer_RESTORE, &skepv1.Slot{Service: "db", Slot: 1})
	restore.Id, restore.ToNodeId, restore.Volumes = "restore", "n2", []*skepv1.TransferredVolume{{Name: "data"}}
	w.write(func(tx *store.Tx) error { return transfers.Begin(tx, rand.Reader, restore) })
	w.write(func(tx *store.Tx) error { return transfers.Fail(tx, rand.Reader, restore, "no space") })
	if record := volumes.Find(w.s, "db", 1); !strings.Contains(record.GetHeld(), "skep volume restore db.1") ||
		transfers.CheckRelease(w.s, record) != nil || transfers.CheckStart(w.s, restore) != nil {
		t.Errorf("the record is %v", record)
	}
}

func TestForget(t *testing.T) {
	w := newWorld(t)
	w.service("db", 1, "data")
	w.advance(w.begin("db"), 2)
	w.write(func(tx *store.Tx) error { return transfers.Forget(tx, rand.Reader) })
	if record := volumes.Find(w.s, "db", 1); len(transfers.List(w.s)) > 0 || record.GetHeld() != "" || record.GetCurrent().GetNodeId() != "n1" {
		t.Errorf("the record is %v, and the transfers are %v", record, transfers.List(w.s))
	}
}

func TestLastCopyIsNeverDeleted(t *testing.T) {
	installing := func() (*world, *skepv1.VolumeTransfer) {
		w := newWorld(t)
		w.service("db", 1, "data")
		move := w.begin("db")
		w.advance(move, int(skepv1.VolumeTransfer_INSTALLING-skepv1.VolumeTransfer_COPYING))
		return w, move
	}
	removeSource := func(tx *store.Tx) error { return tx.Remove(model.TableOf(new(api.Node)), "n1") }

	w, move := installing()
	w.write(removeSource)
	w.want(move, transfers.Times{Stalled: time.Hour}, transfers.Proceed)
	if err := transfers.Fail(store.Begin(w.s, w.s.Index()+1, w.now), rand.Reader, move, transfers.Canceled); err == nil {
		t.Error("a move whose source is gone was given up")
	}

	w, move = installing()
	w.write(func(tx *store.Tx) error { return transfers.Fail(tx, rand.Reader, move, "disk error") })
	w.write(removeSource)
	w.write(func(tx *store.Tx) error { return transfers.Undone(tx, rand.Reader, move) })
	w.want(move, transfers.Times{}, transfers.Wait)
}

func TestStalledTransferKeepsItsLastError(t *testing.T) {
	w := newWorld(t)
	w.service("db", 1, "data")
	move := w.begin("db")
	action, why := transfers.Decide(w.s, transfers.Reload(w.s, move), transfers.Times{Stalled: time.Hour, LastError: "No such image"})
	if action != transfers.GiveUp || why != "it made no progress: No such image" {
		t.Errorf("the action is %d (%s)", action, why)
	}
}

func TestDataLeavesANodeThatStopsMeetingAConstraint(t *testing.T) {
	w := newWorld(t)
	avoid := func(s *api.ServiceSpec) {
		s.Task.Placement = &api.Placement{Constraints: []string{"node.labels.old!=yes"}}
	}
	w.service("db", 1, "data", avoid)
	w.service("edited", 1, "other")
	edited := model.Clone(w.s.Service("edited"))
	avoid(edited.GetSpec())
	w.put(edited)
	label := func(value string) {
		w.editNode("n1", func(n *api.Node) { n.Spec.Annotations = &api.Annotations{Labels: map[string]string{"old": value}} })
	}
	label("yes")
	if list := transfers.Drains(w.s); len(list) != 1 || list[0].Record.GetService() != "db" {
		t.Fatalf("to leave: %v", list)
	}
	move, err := w.plan("db")
	if err != nil {
		t.Fatal(err)
	}
	w.write(func(tx *store.Tx) error { return transfers.Begin(tx, rand.Reader, move) })
	if why := transfers.Check(w.s, move); why != "" {
		t.Errorf("the move ends: %s", why)
	}
	label("no")
	if why := transfers.Check(w.s, move); why != transfers.Canceled {
		t.Errorf("after the label has returned: %q", why)
	}
}
