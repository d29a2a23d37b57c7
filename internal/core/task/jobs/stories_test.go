package jobs

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs testdata/*.txt on the job "report", with this package's decider and the orchestrator. The clock
// starts at 2030-01-01 00:00:00 UTC, and there are the nodes n1 and n2. The commands are:
//
//	job [global] KEY=VALUE…  creates or updates the job; _ is a space; image and replicas are not labels
//	command                  creates it as a one-off command
//	wait TIME                lets time pass
//	outage TIME              lets time pass without a leader, and elects a new one
//	clock TIME, skew TIME    set the leader's clock by a time, with or without those of the other managers
//	exit CODE                ends the oldest task that runs
//	slow, prompt             say whether nodes stop tasks when asked
//	stuck, unstuck           say whether tasks with the image v1 find a node
//	recover, restored, back  begin a recovery of the service db, restore its volume, start its task
//	crash                    lets that task fail
//	down NODE, run, cancel, pause, resume, restore, tasks, history, explain
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		w := &story{t: t, state: store.Empty(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
		w.write(func(tx *store.Tx) error {
			return cmp.Or(tx.Create(readyNode("n1")), tx.Create(readyNode("n2")))
		})
		return func(_ int, words []string) []string {
			w.out = nil
			w.execute(words[0], words[1:])
			w.settle()
			return w.out
		}
	})
}

func readyNode(id string) *api.Node {
	return &api.Node{Id: id, Spec: new(api.NodeSpec), Status: &api.NodeStatus{State: api.NodeStatus_READY}}
}

type story struct {
	t                *testing.T
	state            *store.Snapshot
	now, since, wake time.Time
	offset, skew     time.Duration
	slow, stuck      bool
	ids              int
	out              []string
}

// Read is the source of IDs.
func (w *story) Read(b []byte) (int, error) {
	w.ids++
	sum := sha256.Sum256([]byte(strconv.Itoa(w.ids)))
	return copy(b, sum[:]), nil
}

func (w *story) clock() time.Time { return w.now.Add(w.offset + w.skew) }

func (w *story) say(format string, args ...any) { w.out = append(w.out, fmt.Sprintf(format, args...)) }

func (w *story) write(fn func(*store.Tx) error) (changed bool) {
	w.t.Helper()
	tx := store.Begin(w.state, w.state.Index()+1, w.clock())
	if err := fn(tx); err != nil {
		w.t.Fatal(err)
	}
	changed = !tx.Empty()
	w.state = tx.Commit(w.state.Index() + 1)
	return changed
}

func (w *story) tasks() []*api.Task {
	return slices.SortedFunc(w.state.TasksByService("job"), func(a, b *api.Task) int { return cmp.Compare(a.GetId(), b.GetId()) })
}

func (w *story) execute(command string, args []string) {
	d, _ := time.ParseDuration(strings.Join(args, "")) // zero for other arguments
	edit := func(change func(*skepv1.JobRecord)) {
		r := Find(w.state, "job")
		change(r)
		w.write(func(tx *store.Tx) error { return Put(tx, w, "job", r) })
	}
	switch command {
	case "job":
		w.putJob("report", args)
	case "command":
		w.putJob("web-run-1", []string{workload.RunLabel + "=web", "replicas=1"})
	case "wait":
		end := w.now.Add(d)
		for !w.wake.IsZero() && !w.wake.After(end) {
			w.now = w.wake
			w.settle()
		}
		w.now = end
	case "outage":
		w.now = w.now.Add(d)
		w.since = w.now
	case "clock":
		w.offset += d
	case "skew":
		w.skew += d
	case "slow", "prompt":
		w.slow = command == "slow"
	case "stuck", "unstuck":
		w.stuck = command == "stuck"
	case "exit":
		tasks := w.tasks()
		t := model.Clone(tasks[slices.IndexFunc(tasks, func(t *api.Task) bool { return t.GetStatus().GetState() == api.TaskState_RUNNING })])
		t.Status.State = api.TaskState_COMPLETE
		if args[0] != "0" {
			t.Status.State, t.Status.Err = api.TaskState_FAILED, "task: non-zero exit ("+args[0]+"); last log lines: private"
		}
		w.write(func(tx *store.Tx) error { return tx.Update(t) })
	case "down":
		n := model.Clone(w.state.Node(args[0]))
		n.Status.State = api.NodeStatus_DOWN
		w.write(func(tx *store.Tx) error { return tx.Update(n) })
	case "run":
		edit(func(r *skepv1.JobRecord) {
			if _, err := Request(w.state.Service("job"), r, "ann"); err != nil {
				w.say("%v", err)
			}
		})
	case "cancel":
		edit(func(r *skepv1.JobRecord) {
			if _, err := Cancel(w.state.Service("job"), r); err != nil {
				w.say("%v", err)
			}
		})
	case "pause", "resume":
		edit(func(r *skepv1.JobRecord) { SetPaused(r, command == "pause") })
	case "restore":
		w.now = w.now.Add(d)
		w.write(func(tx *store.Tx) error { return Restore(tx, w, w.clock()) })
	case "recover", "restored", "back", "crash":
		w.write(func(tx *store.Tx) error { return w.recoverDatabase(tx, command) })
	case "tasks":
		for _, t := range w.tasks() {
			w.say("%s of run %d: %s, %s", t.GetId(), t.GetJobIteration().GetIndex(), t.GetSpec().GetContainer().GetImage(),
				model.StateName(t.GetStatus().GetState()))
		}
	case "history":
		for _, run := range Find(w.state, "job").GetRuns() {
			w.say("%s", Describe(run))
		}
	case "explain":
		w.out = Notes(w.state, w.state.Service("job"))
	default:
		w.t.Fatalf("unknown command %s", command)
	}
}

// recoverDatabase takes one step in the recovery of the service db.
func (w *story) recoverDatabase(tx *store.Tx, step string) error {
	switch step {
	case "recover":
		container := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_VOLUME, Source: "data"}}}
		spec := &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "db"}, Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}},
			Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		}
		task := &api.Task{Id: "db1", ServiceId: "db", DesiredState: api.TaskState_RUNNING, Status: new(api.TaskStatus)}
		r := &skepv1.Recovery{StartedAt: timestamppb.New(w.clock()), Places: []*skepv1.RecoveryPlace{{Name: "data"}}}
		return cmp.Or(tx.Create(&api.Service{Id: "db", Spec: spec}), tx.Create(task), recoveries.Put(tx, w, r))
	case "restored":
		r := recoveries.Get(w.state)
		r.Places[0].Outcome = skepv1.RecoveryPlace_RESTORED
		return recoveries.Put(tx, w, r)
	}
	task := model.Clone(w.state.Task("db1"))
	task.NodeId, task.Status = "n1", &api.TaskStatus{
		State: api.TaskState_RUNNING, Timestamp: timestamppb.New(w.clock()), AppliedAt: timestamppb.New(w.clock()),
		RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: "c"}},
	}
	if step == "crash" {
		task.Status.State = api.TaskState_FAILED
	}
	return tx.Update(task)
}

func (w *story) putJob(name string, args []string) {
	job, container := new(api.ReplicatedJob), &api.ContainerSpec{Image: "v1"}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name, Labels: map[string]string{}}, Mode: &api.ServiceSpec_ReplicatedJob{ReplicatedJob: job},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}},
	}
	for _, arg := range args {
		switch key, value, _ := strings.Cut(arg, "="); key {
		case "global":
			spec.Mode = &api.ServiceSpec_GlobalJob{GlobalJob: new(api.GlobalJob)}
		case "image":
			container.Image = value
		case "replicas":
			job.TotalCompletions, _ = strconv.ParseUint(value, 10, 64)
			job.MaxConcurrent = 1
		default:
			spec.Annotations.Labels[key] = strings.ReplaceAll(value, "_", " ")
		}
	}
	if err := Check(spec); err != nil {
		w.say("%v", err)
		return
	}
	w.write(func(tx *store.Tx) error {
		s := model.Clone(w.state.Service("job"))
		if s == nil {
			return tx.Create(&api.Service{Id: "job", Spec: spec, SpecVersion: new(api.Version)})
		}
		s.PreviousSpec, s.PreviousSpecVersion, s.Spec, s.SpecVersion = s.GetSpec(), s.GetSpecVersion(), spec, s.GetMeta().GetVersion()
		return tx.Update(s)
	})
}

// settle runs the deciders and the nodes until nothing changes.
func (w *story) settle() {
	for range 100 {
		w.wake = time.Time{}
		if decided, orchestrated := w.write(w.decide), w.write(w.orchestrate); !w.write(w.runNodes) && !decided && !orchestrated {
			return
		}
	}
	w.t.Fatal("the deciders do not settle")
}

func (w *story) decide(tx *store.Tx) error {
	v := View{State: w.state, ServiceID: "job", Clock: w.clock(), Skew: w.skew, Since: w.since}
	p, at := Decide(v, w.now), w.clock().Format("01-02 15:04:05")
	if again := Decide(v, w.now); !proto.Equal(p.Record, again.Record) || !p.Wake.IsZero() && !p.Wake.After(w.now) {
		w.t.Fatalf("at %v, the plans are %v and %v, waking at %v", w.now, p.Record, again.Record, p.Wake)
	}
	if p.Ended != nil {
		w.since = w.now
		w.say("%s %s", at, Describe(p.Ended))
	}
	if p.Skipped {
		w.say("%s %s", at, p.Record.GetNotice().GetText())
	}
	if p.Started != nil {
		w.since = w.now
		w.say("%s run %d starts", at, p.Started.GetNumber())
	}
	if p.remove {
		w.say("%s the job is removed", at)
	}
	w.wake = p.Wake
	return p.Apply(tx, w)
}

func (w *story) orchestrate(tx *store.Tx) error {
	service := w.state.Service("job")
	p := orch.Decide(orch.View{
		ServiceID: "job", Service: service, Rollouts: rollout.Resource(w.state, "job"),
		Runs: ForOrchestrator(w.state, service), Tasks: w.tasks(), Clock: w.clock(), Began: w.since,
		Nodes: map[string]*api.Node{"n1": w.state.Node("n1"), "n2": w.state.Node("n2")},
		NewID: func() string { w.ids++; return fmt.Sprintf("t%03d", w.ids) },
	}, w.now)
	w.wake = model.Earlier(w.wake, p.Wake)
	if err := rollout.DefineKind(tx); err != nil {
		return err
	}
	return tx.Apply(p.Changes)
}

func (w *story) runNodes(tx *store.Tx) error {
	for _, old := range w.tasks() {
		t, state := model.Clone(old), old.GetStatus().GetState()
		switch {
		case t.GetNodeId() != "" && orch.Lost(w.state.Node(t.GetNodeId())):
			continue
		case state < api.TaskState_RUNNING && w.stuck && t.GetSpec().GetContainer().GetImage() == "v1":
			continue
		case state < api.TaskState_RUNNING && t.GetDesiredState() == api.TaskState_COMPLETE:
			t.Status.State, t.NodeId = api.TaskState_RUNNING, cmp.Or(t.GetNodeId(), "n1")
			if orch.Lost(w.state.Node(t.GetNodeId())) {
				t.NodeId = "n2"
			}
		case state == api.TaskState_RUNNING && t.GetDesiredState() > api.TaskState_COMPLETE && !w.slow:
			t.Status.State = api.TaskState_SHUTDOWN
		default:
			continue
		}
		if err := tx.Update(t); err != nil {
			return err
		}
	}
	return nil
}
