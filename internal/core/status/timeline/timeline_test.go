package timeline_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// world is a swarm with the nodes n1 and n2 and the service shop_web, whose events are recorded on request.
type world struct {
	testing.TB

	state   *store.Snapshot
	now     time.Time
	random  *rand.ChaCha8
	pending []timeline.Entry
	seen    uint64 // the ID of the last event that want has checked
	tasks   int
}

func newWorld(tb testing.TB) *world {
	tb.Helper()
	w := &world{TB: tb, state: store.Empty(), now: time.Unix(1e9, 0), random: rand.NewChaCha8([32]byte{})}
	w.put(node("n1"), node("n2"))
	w.write(func(tx *store.Tx) error { return tx.RaiseLevel(w.random, feature.LevelNewest, "") }) // the timeline begins here
	w.put(service("shop_web"))
	w.want("service-created info: Service shop_web created by ci", "stack-deployed info: Stack shop deployed as revision 1 by ci")
	return w
}

func node(name string) *api.Node {
	return &api.Node{
		Id: name, Spec: new(api.NodeSpec), Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{Hostname: name},
	}
}

func service(name string) *api.Service {
	stack, _, _ := strings.Cut(name, "_")
	return &api.Service{Id: name, Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: map[string]string{stackname.Label: stack}},
		Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "web:1@sha256:" + strings.Repeat("a", 64)}}},
	}}
}

// write commits a transaction of the user ci, and returns its changes.
func (w *world) write(fn func(*store.Tx) error) []model.Event {
	w.Helper()
	from := w.state.Index()
	tx := store.Begin(w.state, from, w.now)
	if err := fn(tx); err != nil {
		w.Fatal(err)
	}
	if err := history.Record(tx, history.Author{Who: "ci"}); err != nil {
		w.Fatal(err)
	}
	changes := tx.Events()
	w.state = tx.Commit(from + 1)
	w.pending = append(w.pending, timeline.Derive(w.state, from, changes, w.now)...)
	return changes
}

func (w *world) put(objects ...model.Object) {
	w.Helper()
	w.write(func(tx *store.Tx) error {
		for _, o := range objects {
			write := tx.Update
			if tx.Snapshot().Get(model.TableOf(o), o.GetId()) == nil {
				write = tx.Create
			}
			if err := write(o); err != nil {
				return err
			}
		}
		return nil
	})
}

func edit[T model.Object](w *world, o T, change func(T)) {
	w.Helper()
	o = model.Clone(o)
	change(o)
	w.put(o)
}

func (w *world) web(change func(*api.Service)) { edit(w, w.state.Service("shop_web"), change) }

// task starts a task of a service, and then changes it.
func (w *world) task(service, node string, change func(*api.Task)) {
	w.tasks++
	t := &api.Task{
		Id: fmt.Sprint("t", w.tasks), ServiceId: service, ServiceAnnotations: w.state.Service(service).GetSpec().GetAnnotations(), Slot: 1,
		NodeId: node, DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
	}
	w.put(t)
	edit(w, w.state.Task(t.GetId()), change)
}

func ends(state api.TaskState, err string) func(*api.Task) {
	return func(t *api.Task) { t.Status = &api.TaskStatus{State: state, Err: err} }
}

func record[T proto.Message](w *world, kind, key string, value T) {
	w.write(func(tx *store.Tx) error { return store.Collection[T]{Kind: kind}.Put(tx, w.random, key, value) })
}

func (w *world) flush() []model.Event {
	pending := w.pending
	w.pending = nil
	return w.write(func(tx *store.Tx) error { return timeline.Append(tx, w.random, pending, w.state.Index(), "n1") })
}

func describe(events []*skepv1.Event) (lines []string) {
	for _, e := range slices.Backward(events) {
		line := fmt.Sprintf("%s %s: %s", e.GetType(), e.GetLevel(), e.GetText())
		if e.GetWho() != "" {
			line += " by " + e.GetWho()
		}
		if e.GetCount() != 1 {
			line += fmt.Sprint(" ×", e.GetCount())
		}
		lines = append(lines, line)
	}
	return lines
}

// want records the pending events, and checks those that are new.
func (w *world) want(lines ...string) {
	w.Helper()
	w.flush()
	events := timeline.List(w.state, timeline.Query{After: w.seen})
	if len(events) > 0 {
		w.seen = events[0].GetId()
	}
	if diff := cmp.Diff(lines, describe(events)); diff != "" {
		w.Error(diff)
	}
}

func TestNodes(t *testing.T) {
	w := newWorld(t)
	keep := func(*api.Task) {}
	w.task("shop_web", "n1", keep)
	w.task("shop_web", "n2", keep)
	w.task("shop_web", "n2", keep)
	w.task("shop_web", "n2", func(t *api.Task) { t.Slot = 0 })
	w.task("shop_web", "n2", func(t *api.Task) { t.DesiredState = api.TaskState_SHUTDOWN })
	w.task("shop_web", "n2", ends(api.TaskState_COMPLETE, ""))
	for _, state := range []api.NodeStatus_State{api.NodeStatus_UNKNOWN, api.NodeStatus_READY, api.NodeStatus_DOWN} {
		edit(w, w.state.Node("n2"), func(n *api.Node) { n.Status.State = state })
	}
	// The tasks keep their desired state for a minute, or until the node is back.
	w.want("node-down error: Node n2 stopped responding", "tasks-rescheduled warning: 2 tasks of shop_web rescheduled from n2",
		"tasks-lost warning: Task of shop_web lost with n2")
	edit(w, w.state.Task("t2"), func(t *api.Task) { t.DesiredState = api.TaskState_SHUTDOWN })
	edit(w, w.state.Node("n1"), func(n *api.Node) { n.Status.State, n.Status.Message = api.NodeStatus_DOWN, orch.HeldMessage })
	w.want("node-down error: Node n1 stopped responding")
	edit(w, w.state.Node("n2"), func(n *api.Node) {
		n.Status.State, n.Spec.Availability, n.Role = api.NodeStatus_READY, api.NodeSpec_DRAIN, api.NodeRole_MANAGER
	})
	w.write(func(tx *store.Tx) error { return tx.Remove(model.Nodes, "n2") })
	w.put(&api.Node{Id: "x"})
	edit(w, w.state.Node("x"), func(n *api.Node) { n.Description = &api.NodeDescription{Hostname: "n3"} })
	w.want("node-back info: Node n2 came back", "node-drained info: Node n2 set to drain", "node-promoted info: Node n2 promoted to manager",
		"node-removed info: Node n2 removed", "node-joined info: Node n3 joined as a worker")
	for i := range 500 {
		w.put(node(fmt.Sprint("w", i)))
	}
	w.want("node-joined info: 500 nodes joined: w0, w1, w2 and 497 more")
}

func TestFailedTasks(t *testing.T) {
	w := newWorld(t)
	for err, want := range map[string]string{
		"task: non-zero exit (3); last log lines: password":                                   "exit code 3",
		"task: non-zero exit (137): out of memory (limit 64 MiB)":                             "out of memory (limit 64 MiB)",
		"task: non-zero exit (0): dockerexec: unhealthy container: last health check: secret": "health check failed",
		"starting container failed: no\n\x1bsuch file":                                        "starting container failed: no such file",
	} {
		w.task("shop_web", "n1", ends(api.TaskState_FAILED, err))
		w.want("task-failed error: Task of shop_web failed on n1: " + want)
	}
	reject := ends(api.TaskState_REJECTED, "No such image")
	w.task("shop_web", "n1", reject)
	w.want("task-failed error: Task of shop_web failed on n1: rejected: No such image")
	for i := range 2000 {
		w.task("shop_web", fmt.Sprint("n", 1+i%2), reject)
	}
	w.want("task-failed error: Task of shop_web failed: rejected: No such image ×2001")
	if all := timeline.List(w.state, timeline.Query{Text: "no such IMAGE"}); len(all) != 1 {
		t.Errorf("the repeats are %d events", len(all))
	}
	w.now = w.now.Add(timeline.RepeatWindow + time.Second)
	w.task("shop_web", "n1", reject)
	w.want("task-failed error: Task of shop_web failed on n1: rejected: No such image")
}

func TestServices(t *testing.T) {
	w := newWorld(t)
	w.web(func(v *api.Service) {
		c := v.GetSpec().GetTask().GetContainer()
		c.Image, c.Env, c.Args = "web:2@sha256:"+strings.Repeat("b", 64), []string{"KEY=honey"}, []string{"--password=honey"}
	})
	w.web(func(v *api.Service) {
		v.GetSpec().GetTask().GetContainer().Image = "web:2@sha256:" + strings.Repeat("c", 64)
	})
	w.web(func(v *api.Service) { v.GetSpec().GetReplicated().Replicas = 0 })
	w.want("service-updated info: Service shop_web updated: image web:1 → web:2, environment KEY added, command added by ci",
		"service-updated info: Service shop_web updated: image web:2@sha256:bbbbbbbbbbbb → web:2@sha256:cccccccccccc by ci",
		"service-scaled info: Service shop_web scaled from 1 to 0 by ci")
	step := func(transition func(*api.Service, *rollout.Record, *skepv1.Rollout)) {
		w.write(func(tx *store.Tx) error {
			v := model.Clone(tx.Snapshot().Service("shop_web"))
			record := rollout.Of(tx.Snapshot(), v)
			transition(v, record, rollout.Current(record))
			return errors.Join(rollout.Save(tx, v, record), tx.Update(v))
		})
	}
	for _, transition := range []func(*skepv1.Rollout){
		func(r *skepv1.Rollout) { rollout.Begin(r, true, w.now); rollout.ObserveCanaries(r, true) },
		func(r *skepv1.Rollout) { rollout.Promote(r) },
		func(r *skepv1.Rollout) { rollout.Pause(r, "ann") },
		func(r *skepv1.Rollout) { rollout.Resume(r) },
		func(r *skepv1.Rollout) {
			rollout.NoteFailure(r, &skepv1.RolloutCause{Code: skepv1.RolloutCause_CODE_TASK_FAILED, TaskId: "t1"})
			rollout.PauseForFailure(r)
		},
		func(r *skepv1.Rollout) { rollout.Resume(r); rollout.Complete(r, w.now) },
	} {
		step(func(_ *api.Service, _ *rollout.Record, r *skepv1.Rollout) { transition(r) })
	}
	step(func(v *api.Service, record *rollout.Record, _ *skepv1.Rollout) {
		v.GetSpec().GetTask().GetContainer().Image, v.SpecVersion = "web:1", &api.Version{Index: 90}
		rollout.Supersede(record, rollout.Start{Kind: rollout.Rollback, SpecVersion: 90, Now: w.now})
	})
	w.want("canary-promoted info: Canary of shop_web promoted", "update-paused info: Update of shop_web paused by ann",
		"update-paused error: Update of shop_web paused because a task failed", "update-completed info: Update of shop_web completed",
		"update-rolled-back warning: Service shop_web rolled back: image web:2 → web:1 by ci")
	w.put(service("shop_db"))
	w.want("service-created info: Service shop_db created by ci", "stack-deployed info: Stack shop deployed as revision 5 by ci")
	w.web(func(v *api.Service) {
		v.UpdateStatus, v.GetSpec().GetReplicated().Replicas, v.Spec.Annotations.Labels[workload.ScaleLabel] = nil, 1, "1..5,cpus=1"
	})
	w.flush()
	w.seen = timeline.List(w.state, timeline.Query{Limit: 1})[0].GetId()
	w.web(func(v *api.Service) { v.GetSpec().GetReplicated().Replicas = 3 })
	w.write(func(tx *store.Tx) error { return tx.Remove(model.Services, "shop_db") })
	w.want("service-scaled info: Service shop_web scaled from 1 to 3 by autoscaler", "service-removed info: Service shop_db removed by ci")
}

func TestRecords(t *testing.T) {
	w := newWorld(t)
	failed := &skepv1.JobRun{Number: 1, State: skepv1.JobRun_STATE_FAILED, Reason: "exit code 2"}
	record(w, model.JobKind, "shop_web", &skepv1.JobRecord{Runs: []*skepv1.JobRun{failed}})
	record(w, model.JobKind, "shop_web", &skepv1.JobRecord{Runs: []*skepv1.JobRun{{Number: 2, State: skepv1.JobRun_STATE_SUCCEEDED}, failed}})
	slot := &skepv1.Slot{Service: "shop_web", Slot: 1}
	for _, last := range []*skepv1.BackupResult{nil, {Number: 1, Bytes: 2048}, {Number: 1, Bytes: 2048}, {Number: 2, Error: "disk full"}} {
		record(w, model.BackupKind, "shop_web/1", &skepv1.BackupStatus{Slot: slot, Last: last})
	}
	for _, step := range []skepv1.VolumeTransfer_Step{skepv1.VolumeTransfer_COPYING, skepv1.VolumeTransfer_DONE, skepv1.VolumeTransfer_DONE} {
		record(w, model.TransferKind, "shop_web/x", &skepv1.VolumeTransfer{
			Step: step, Slots: []*skepv1.Slot{slot}, Volumes: []*skepv1.TransferredVolume{{Name: "shop_data"}}, From: "n1", To: "n2",
		})
	}
	issued := func(second int64) *skepv1.HostCertificate_Issued {
		return &skepv1.HostCertificate_Issued{Obtained: &timestamppb.Timestamp{Seconds: second}}
	}
	for _, c := range []*skepv1.HostCertificate{
		{Failure: &skepv1.HostCertificate_Failure{Count: 1, Text: "no address"}}, {Current: issued(1)}, {Current: issued(1)}, {Current: issued(2)},
	} {
		c.Host = "a.test"
		record(w, model.HTTPSCertificateKind, "a.test", c)
	}
	w.put(&api.Secret{Id: "k", Spec: &api.SecretSpec{
		Annotations: &api.Annotations{Name: "shop_key", Labels: map[string]string{secretspec.SecretVersionLabel: "2"}},
	}})
	w.want("job-failed error: Job shop_web failed: exit code 2", "job-succeeded info: Job shop_web succeeded",
		"backup-completed info: Backup of shop_web finished, 2.05kB", "backup-failed error: Backup of shop_web failed: disk full",
		"volume-moved info: Volume shop_data moved from n1 to n2",
		"certificate-failed error: Certificate for a.test could not be obtained: no address",
		"certificate-issued info: Certificate issued for a.test", "certificate-renewed info: Certificate renewed for a.test",
		"secret-rotated info: Secret shop_key rotated to version 2")
}

func TestJobWithoutSchedule(t *testing.T) {
	w := newWorld(t)
	w.web(func(v *api.Service) {
		v.Spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{TotalCompletions: 2}}
	})
	w.pending = nil
	w.task("shop_web", "n1", ends(api.TaskState_COMPLETE, ""))
	w.want()
	w.task("shop_web", "n1", ends(api.TaskState_COMPLETE, ""))
	w.want("job-succeeded info: Job shop_web succeeded")
}

func TestEntriesAreStoredOnce(t *testing.T) {
	w := newWorld(t)
	w.task("shop_web", "n1", ends(api.TaskState_FAILED, "a"))
	again := slices.Clone(w.pending)
	w.want("task-failed error: Task of shop_web failed on n1: a")
	w.pending = slices.Concat(again, timeline.Leading(w.state, "n1", w.now), timeline.Leading(w.state, "n2", w.now))
	w.want("leader-changed info: Node n2 became the leader")
}

// flood records n failures of a service that are all different.
func (w *world) flood(service string, n, length int) {
	for i := range n {
		w.task(service, "n1", ends(api.TaskState_FAILED, fmt.Sprint(w.tasks, strings.Repeat("x", length))))
		if i%500 == 0 {
			w.flush()
		}
	}
	w.flush()
}

func TestBounds(t *testing.T) {
	for _, length := range []int{0, 1000} {
		w := newWorld(t)
		w.put(service("blog_web"))
		w.flood("shop_web", 100, length)
		w.flood("blog_web", 2*timeline.MaxOfType, length)
		if n := len(timeline.List(w.state, timeline.Query{Service: "blog_web"})); n != timeline.MaxOfType+1 {
			t.Errorf("one service has %d events", n)
		}
		for i := range 2 * timeline.MaxEvents / timeline.MaxOfType {
			w.put(service(fmt.Sprint("blog_worker", i)))
			w.flood(fmt.Sprint("blog_worker", i), timeline.MaxOfType, length)
		}
		all, size := timeline.List(w.state, timeline.Query{}), 0
		for _, e := range all {
			size += proto.Size(e)
		}
		if len(all) > timeline.MaxEvents || size > timeline.MaxBytes || len(all) < timeline.MaxEvents && size < timeline.MaxBytes-1000 {
			t.Errorf("%d events of %d bytes", len(all), size)
		}
		if n := len(timeline.List(w.state, timeline.Query{Stack: "shop"})); n != 102 {
			t.Errorf("the quiet stack has %d of its 102 events", n)
		}
		if len(timeline.List(w.state, timeline.Query{Text: "blog_web created"})) != 1 {
			t.Error("failures have displaced the other events of their service")
		}
		w.task("blog_web", "n1", ends(api.TaskState_FAILED, "last"))
		if n := len(w.flush()); n > 3 || !strings.HasSuffix(timeline.List(w.state, timeline.Query{Limit: 1})[0].GetText(), "last") {
			t.Errorf("one event changes %d records, or is not the newest", n)
		}
	}
}

func TestQueries(t *testing.T) {
	w := newWorld(t) // events 1 and 2
	w.now = w.now.Add(time.Hour)
	w.put(service("blog_web")) // 3 and 4
	w.task("shop_web", "n2", ends(api.TaskState_FAILED, ""))
	w.flush()
	for want, q := range map[string]timeline.Query{
		"[5 4 3 2 1]": {}, "[5 1]": {Service: "shop_web"}, "[5 2 1]": {Stack: "shop"}, "[4 3]": {Name: "blog"}, "[]": {Node: "n1"},
		"[5]": {Level: timeline.Warning}, "[3 2]": {Before: 4, Limit: 2}, "[5 4]": {After: 3}, "[5 4 3]": {Since: w.now},
		"[4 2]": {Text: "DEPLOYED"},
	} {
		var ids []uint64
		for _, e := range timeline.List(w.state, q) {
			ids = append(ids, e.GetId())
		}
		if got := fmt.Sprint(ids); got != want {
			t.Errorf("%+v: %s, want %s", q, got, want)
		}
	}
}

func BenchmarkFullTimeline(b *testing.B) {
	w := newWorld(b)
	w.flood("shop_web", timeline.MaxEvents, 20)
	for name, q := range map[string]timeline.Query{"newest": {Limit: 10}, "other service": {Service: "blog"}, "text": {Text: "none"}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				timeline.List(w.state, q)
			}
		})
	}
	b.Run("append", func(b *testing.B) {
		for b.Loop() {
			w.flood("shop_web", 1, 20)
		}
	})
}
