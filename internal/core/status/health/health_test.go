package health_test

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

const (
	pending  = api.TaskState_PENDING
	ready    = api.TaskState_READY
	starting = api.TaskState_STARTING
	running  = api.TaskState_RUNNING
	complete = api.TaskState_COMPLETE
	shutdown = api.TaskState_SHUTDOWN
	failed   = api.TaskState_FAILED
)

// at returns a time in seconds of the test's history.
func at(second int) time.Time { return time.Unix(1e9+int64(second), 0) }

// world is a swarm with the nodes n1 and n2 and the service web, whose changes a leader observes.
type world struct {
	*testing.T

	state    *store.Snapshot
	observer *health.Observer
	voters   []*api.RaftMember
	tasks    int
}

func newWorld(t *testing.T, edit func(*api.ServiceSpec)) *world {
	t.Helper()
	w := &world{T: t, state: store.Empty(), observer: health.NewObserver()}
	for _, id := range []string{"n1", "n2"} {
		w.put(0, &api.Node{
			Id: id, Spec: new(api.NodeSpec), Status: &api.NodeStatus{State: api.NodeStatus_READY, Addr: "10.0.0." + id[1:]},
			Description: &api.NodeDescription{Hostname: id, Engine: &api.EngineDescription{Labels: map[string]string{health.ProbesLabel: "true"}}},
		})
	}
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web"}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "web:1"}}},
	}
	if edit != nil {
		edit(spec)
	}
	w.put(0, &api.Service{Id: "s", Spec: spec})
	return w
}

func (w *world) put(second int, o model.Object) {
	w.Helper()
	tx := store.Begin(w.state, w.state.Index()+1, at(second))
	write := tx.Update
	if w.state.Get(model.TableOf(o), o.GetId()) == nil {
		write = tx.Create
	}
	if err := write(o); err != nil {
		w.Fatal(err)
	}
	for _, e := range tx.Events() {
		w.observer.Apply(e, at(second))
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

// add creates a task of the service's current spec.
func (w *world) add(second int, slot uint64, node string, desired, state api.TaskState) string {
	w.tasks++
	v := w.state.Service("s")
	id := fmt.Sprint("t", w.tasks)
	w.put(second, &api.Task{
		Id: id, ServiceId: "s", ServiceAnnotations: v.GetSpec().GetAnnotations(), Slot: slot, NodeId: node, Spec: v.GetSpec().GetTask(),
		DesiredState: desired, Status: &api.TaskStatus{State: state, Timestamp: timestamppb.New(at(second))},
	})
	return id
}

func (w *world) set(second int, id string, desired, state api.TaskState, err string) {
	t := model.Clone(w.state.Task(id))
	t.DesiredState = desired
	if state != t.GetStatus().GetState() || err != "" {
		t.Status = &api.TaskStatus{State: state, Err: err, Timestamp: timestamppb.New(at(second))}
	}
	w.put(second, t)
}

func (w *world) node(second int, id string, edit func(*api.Node)) {
	n := model.Clone(w.state.Node(id))
	edit(n)
	w.put(second, n)
}

func inState(s api.NodeStatus_State) func(*api.Node) {
	return func(n *api.Node) { n.Status.State, n.Status.Message = s, "heartbeat failure" }
}

func (w *world) update(second int, image string, state api.UpdateStatus_UpdateState) {
	v := model.Clone(w.state.Service("s"))
	v.GetSpec().GetTask().GetContainer().Image = image
	if v.GetUpdateStatus() == nil {
		v.UpdateStatus = &api.UpdateStatus{StartedAt: timestamppb.New(at(second))}
	}
	v.UpdateStatus.State = state
	w.put(second, v)
}

func (w *world) input(second int) health.Input {
	return health.Input{State: w.state, Members: w.voters, Voters: w.voters, Observed: w.observer.Observations(at(second))}
}

var nestedParentheses = regexp.MustCompile(`\([^)]*\(`)

// evaluate is health.Evaluate, and fails the test if a problem or a note nests parentheses or lacks its
// subject or headline, or if health.Services disagrees.
func evaluate(t *testing.T, in health.Input, now time.Time) *skepv1.OverviewResponse {
	t.Helper()
	r := health.Evaluate(in, now)
	for _, want := range r.GetServices() {
		if got := health.Services(in, []*api.Service{in.State.Service(want.GetId())}, now)[0]; !proto.Equal(got, want) {
			t.Errorf("evaluated alone: %v; with the swarm: %v", got, want)
		}
	}
	for _, p := range slices.Concat(r.GetDetails(), r.GetNotes()) {
		if nestedParentheses.MatchString(p.GetText()) {
			t.Errorf("%s nests parentheses: %s", p.GetCode(), p.GetText())
		}
		for _, p := range append(p.GetConsequences(), p) {
			if p.GetSubject() == "" || p.GetHeadline() == "" {
				t.Errorf("the subject or the headline is missing: %v", p)
			}
		}
	}
	for _, p := range r.GetDetails() { // open announcements of 1.1.0 have such keys
		head, _, _ := strings.Cut(p.GetText(), ": ")
		if len(p.GetNames()) == 0 && p.GetHeadline() != head {
			t.Errorf("the headline %q changes the key of %q", p.GetHeadline(), p.GetText())
		}
	}
	return r
}

// want checks the service's health and the problems at a time. Each problem is given as "code: part of its text".
func (w *world) want(second int, service string, problems ...string) *skepv1.OverviewResponse {
	w.Helper()
	r := evaluate(w.T, w.input(second), at(second))
	matches := slices.EqualFunc(r.GetDetails(), problems, func(p *skepv1.Problem, want string) bool {
		code, text, _ := strings.Cut(want, ": ")
		return p.GetCode() == code && strings.Contains(p.GetText(), text)
	})
	if bad := r.GetHealth() == health.Down || r.GetHealth() == health.Degraded; !matches || r.GetServices()[0].GetHealth() != service ||
		bad != (len(problems) > 0) {
		w.Fatalf("at %d s: swarm %s, service %v, problems %v; want %s and %q", second, r.GetHealth(), r.GetServices()[0], r.GetDetails(),
			service, problems)
	}
	return r
}

func (w *world) wantSince(r *skepv1.OverviewResponse, second int) {
	w.Helper()
	if got := r.GetDetails()[0].GetSince().AsTime(); !got.Equal(at(second)) {
		w.Errorf("since %s, want %d s", got.Sub(at(0)), second)
	}
}

func restart(condition api.RestartPolicy_RestartCondition, attempts uint64) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) {
		s.Task.Restart = &api.RestartPolicy{Condition: condition, MaxAttempts: attempts}
	}
}

func TestStartingIsAProblemOnlyIfNothingServes(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 })
	first := w.add(0, 1, "n1", running, starting)
	w.add(0, 2, "n2", running, starting)
	if r := w.want(5, health.Changing); !r.GetValidUntil().AsTime().Equal(at(10)) {
		t.Errorf("valid until %v", r.GetValidUntil())
	}
	w.want(10, health.Down, "tasks-missing: service web runs 0 of 2 tasks: starting")
	w.set(20, first, running, running, "")
	w.want(200, health.Changing)
	w.want(301, health.Degraded, "tasks-missing: in the state starting for more than 5m")
}

// TestMigrationRunsAgain checks that a service that had completed is not down while its next release starts.
func TestMigrationRunsAgain(t *testing.T) {
	w := newWorld(t, restart(api.RestartPolicy_NONE, 0))
	w.add(0, 1, "n1", shutdown, complete)
	w.update(1000, "web:2", api.UpdateStatus_UPDATING)
	w.add(1000, 1, "n1", running, starting)
	w.want(1001, health.Changing)
	w.want(1200, health.Changing)
	w.wantSince(w.want(1301, health.Down, "tasks-missing: in the state starting for more than 5m"), 1000)
}

func TestStopWaitsForLostNode(t *testing.T) {
	for name, c := range map[string]struct {
		downAt int
		want   string
	}{"lost meanwhile": {1003, "may still route to it and does not respond"}, "down before": {900, "previous task to stop"}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			old := model.Clone(w.state.Task(w.add(0, 1, "n1", running, running)))
			w.update(100, "web:2", api.UpdateStatus_UPDATING)
			w.add(100, 1, "n1", ready, ready)
			old.DesiredState, old.Networks = shutdown, []*api.NetworkAttachment{{}}
			w.put(1000, old)
			w.node(c.downAt, "n2", inState(api.NodeStatus_DOWN))
			if got := health.ProgressOf(w.state, w.state.Service("s"), at(1005)).GetWaiting(); !strings.HasSuffix(got, c.want) {
				t.Errorf("the wait shows %q, want %q", got, c.want)
			}
			for second, want := range map[int]bool{1005: true, 1100: false} { // a task that outlives its grace period is stuck
				if got := health.ProgressOf(w.state, w.state.Service("s"), at(second)).GetAwaitsStop(); got != want {
					t.Errorf("at %d s, the wait for the stop is %t", second, got)
				}
			}
		})
	}
}

// TestSlowSwitch checks that the time to stop and the time to start add up to one outage.
func TestSlowSwitch(t *testing.T) {
	w := newWorld(t, nil)
	old := w.add(0, 1, "n1", running, running)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	next := w.add(100, 1, "n1", ready, ready)
	w.want(1000, health.Changing)
	w.set(1000, old, shutdown, running, "")
	w.want(1008, health.Changing)
	w.want(1010, health.Down, "tasks-missing: waiting for the previous task to stop")
	w.set(1009, old, shutdown, shutdown, "")
	w.set(1009, next, running, starting, "")
	w.wantSince(w.want(1011, health.Down, "tasks-missing: starting"), 1000)
}

// TestLastTaskFailsDuringUpdate checks that an update does not delay the report of a known outage.
func TestLastTaskFailsDuringUpdate(t *testing.T) {
	w := newWorld(t, nil)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	w.set(120, w.add(100, 1, "n1", running, running), shutdown, failed, "exit 1")
	w.add(120, 1, "n1", ready, ready)
	w.want(121, health.Down, "tasks-missing: runs 0 of 1 tasks: exit 1")
}

// TestOutageSpansUnusedTasks checks that a task which is replaced before it serves does not end an outage.
func TestOutageSpansUnusedTasks(t *testing.T) {
	for _, node := range []string{"", "n1"} {
		w := newWorld(t, nil)
		old := w.add(0, 1, "n1", running, running)
		w.set(100, old, shutdown, running, "")
		unused := w.add(100, 1, node, ready, pending)
		w.want(110, health.Down, "tasks-missing: runs 0 of 1")
		w.update(111, "web:2", api.UpdateStatus_UPDATING)
		w.set(111, unused, shutdown, shutdown, "")
		w.add(111, 1, node, ready, pending)
		w.wantSince(w.want(112, health.Down, "tasks-missing: runs 0 of 1"), 100)
	}
}

// TestMoveAfterAnOldCrash checks that a planned stop is not blamed on an earlier failure.
func TestMoveAfterAnOldCrash(t *testing.T) {
	w := newWorld(t, nil)
	w.set(1, w.add(0, 1, "n1", running, running), shutdown, failed, "exit 1")
	w.set(1000, w.add(1, 1, "n1", running, running), shutdown, running, "")
	w.add(1000, 1, "n2", ready, ready)
	w.want(1001, health.Changing)
}

func TestCrashLoop(t *testing.T) {
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	for i := 1; i <= 3; i++ {
		w.want(12*i-1, health.Healthy)
		w.set(12*i, id, shutdown, failed, "task: non-zero exit (1)")
		id = w.add(12*i, 1, "n1", running, running)
	}
	w.wantSince(w.want(40, health.Degraded, "crash-loop: 3 exits in 24s: task: non-zero exit (1)"), 12)
	if p := health.ProgressOf(w.state, w.state.Service("s"), at(50)); p.GetStayedUp() || len(p.GetWarnings()) != 1 {
		t.Errorf("a deployment does not see the loop: %v", p)
	}
	w.want(67, health.Healthy)
	w.set(5000, id, shutdown, failed, "task: non-zero exit (2)")
	w.add(5000, 1, "n1", ready, ready)
	w.wantSince(w.want(5001, health.Down, "tasks-missing: non-zero exit (2)"), 5000)
}

func TestCrashLoopBacksOff(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{workload.DefaultsLabel: "1.2"} })
	id, now := w.add(0, 1, "n1", running, running), 0
	var crashes restartdelay.Crashes
	for n, delay := range []int{5, 5, 10, 20, 40, 60, 60} {
		now++
		w.set(now, id, shutdown, failed, "exit 1")
		id, crashes = w.add(now, 1, "n1", ready, ready), crashes.Add(w.state.Node("n1"))
		w.put(now, workload.WithTaskLabel(w.state.Task(id), restartdelay.Label, crashes.String()))
		now += delay
		if n >= 2 {
			w.wantSince(w.want(now-1, health.Down, "crash-loop: , next attempt at "+at(now).UTC().Format(time.RFC3339)+": exit 1"), 1)
		}
		w.set(now, id, running, running, "")
	}
	w.want(now+29, health.Degraded, "crash-loop: 7 exits in 2m26s: exit 1")
	w.want(now+30, health.Healthy) // as soon as without the backoff
}

func TestEndedLeasesAreNoCrashLoop(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{volumespec.FenceLabel: "true"} })
	id := w.add(0, 1, "n1", running, running)
	for i := 1; i <= 3; i++ {
		w.set(200*i, id, shutdown, failed, "task: non-zero exit (137): "+lifecycle.LeaseExpired)
		id = w.add(200*i, 1, "n1", running, running)
	}
	w.want(610, health.Healthy)
}

func TestGaveUp(t *testing.T) {
	w := newWorld(t, restart(api.RestartPolicy_ANY, 1))
	w.set(1, w.add(0, 1, "n1", running, running), shutdown, failed, "exit 1")
	w.want(2, health.Down, "gave-up: exit 1; the restart policy allows no further attempt")

	w = newWorld(t, func(s *api.ServiceSpec) {
		restart(api.RestartPolicy_ANY, 1)(s)
		s.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)}
	})
	second := w.add(0, 0, "n2", running, running)
	w.set(1, w.add(0, 0, "n1", running, running), shutdown, failed, "exit 1")
	w.want(2, health.Degraded, "gave-up: runs 1 of 2 tasks")
	w.set(3, second, shutdown, failed, "exit 1")
	w.want(4, health.Down, "gave-up: runs 0 of 2 tasks")
	for _, id := range []string{"n1", "n2"} {
		w.node(5, id, func(n *api.Node) { n.Spec.Availability = api.NodeSpec_DRAIN })
	}
	w.want(6, health.Idle)
}

func TestJob(t *testing.T) {
	for state, want := range map[api.TaskState][]string{
		complete: {health.Complete}, failed: {health.Failed, "job-failed: completed 1 of 2 tasks: exit 3"},
	} {
		w := newWorld(t, func(s *api.ServiceSpec) {
			restart(api.RestartPolicy_NONE, 0)(s)
			s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{MaxConcurrent: 1, TotalCompletions: 2}}
		})
		first := w.add(0, 0, "n1", complete, running)
		w.want(1000, health.Healthy)
		w.set(1000, first, complete, complete, "")
		w.want(1001, health.Changing)
		second := w.add(1001, 1, "n1", complete, running)
		w.set(1002, second, max(complete, min(state, shutdown)), state, map[api.TaskState]string{failed: "exit 3"}[state])
		w.want(2000, want[0], want[1:]...)
	}
}

func TestExitZero(t *testing.T) {
	w := newWorld(t, restart(api.RestartPolicy_NONE, 0))
	w.set(1, w.add(0, 1, "n1", running, running), shutdown, complete, "")
	w.want(100, health.Complete)
	for delay, want := range map[time.Duration][]string{
		time.Hour: {health.Idle}, time.Second: {health.Down, "tasks-missing: exited with code 0"},
	} {
		w = newWorld(t, func(s *api.ServiceSpec) {
			s.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_ANY, Delay: durationpb.New(delay)}
		})
		w.set(1, w.add(0, 1, "n1", running, running), shutdown, complete, "")
		w.add(1, 1, "n1", ready, ready)
		w.want(100, want[0], want[1:]...)
	}
}

// fail pauses the update because of a task, or completes its rollback to web:1, as the orchestrator does.
func (w *world) fail(second int, taskID string, rollBack bool) {
	w.Helper()
	v := model.Clone(w.state.Service("s"))
	record := rollout.Of(w.state, v)
	cause := &skepv1.RolloutCause{TaskId: taskID, Error: model.EndOf(w.state.Task(taskID)), At: timestamppb.New(at(second))}
	cause.NodeOutOfMemory = reason.OfTask(w.state.Task(taskID)).Has(reason.NodeOutOfMemory)
	rollout.NoteFailure(rollout.Current(record), cause)
	if rollout.PauseForFailure(rollout.Current(record)); rollBack {
		v.GetSpec().GetTask().GetContainer().Image, v.SpecVersion = "web:1", &api.Version{Index: 1000}
		start := rollout.Start{Kind: rollout.AutomaticRollback, SpecVersion: 1000, Trigger: cause, Now: at(second)}
		rollout.Complete(rollout.Supersede(record, start), at(second))
	}
	tx := store.Begin(w.state, w.state.Index()+1, at(second))
	if err := errors.Join(rollout.Save(tx, v, record), tx.Update(v)); err != nil {
		w.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

func TestFailedUpdate(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	next := w.add(100, 1, "", ready, pending)
	w.set(100, next, ready, pending, "no suitable node")
	w.want(105, health.Changing)
	w.want(111, health.Degraded, "update-blocked: no suitable node")
	if r := health.ProgressOf(w.state, w.state.Service("s"), at(111)); r.Running != 0 || r.Old != 1 || r.Unschedulable == "" {
		t.Errorf("rollout %+v", r)
	}
	w.set(120, next, shutdown, api.TaskState_REJECTED, "no such image")
	w.fail(120, next, false)
	w.wantSince(w.want(121, health.Degraded, "update-paused: the update is paused: no such image"), 120)
	w.fail(130, next, true)
	if got := w.want(131, health.Healthy).GetServices()[0].GetReason(); got != "the update was rolled back: no such image" {
		t.Errorf("reason %q", got)
	}
}

func TestUpdateWaitsForAddressOfStoppingTask(t *testing.T) {
	w := newWorld(t, nil)
	old := model.Clone(w.state.Task(w.add(0, 2, "n1", running, running)))
	w.add(0, 1, "n1", running, running)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	old.DesiredState = api.TaskState_REMOVE
	old.Networks = []*api.NetworkAttachment{{Network: &api.Network{Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "front"}}}}}
	w.put(100, old)
	next := model.Clone(w.state.Task(w.add(100, 1, "", ready, api.TaskState_NEW)))
	reason.SetError(next.GetStatus(), "no free address", reason.Reason{Codes: []reason.Code{reason.NoFreeAddress}, Subject: "front"})
	w.put(100, next)
	w.want(120, health.Changing)
	w.want(420, health.Degraded, "update-blocked: no free address")
}

// TestRollbackAfterCleanExit checks that a server which exited with code 0 is named as the cause of a rollback.
func TestRollbackAfterCleanExit(t *testing.T) {
	w := newWorld(t, nil)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	exited := w.add(100, 1, "n1", running, running)
	w.set(102, exited, shutdown, complete, "")
	w.fail(102, exited, true)
	w.add(102, 1, "n1", running, running)
	if got := w.want(131, health.Healthy).GetServices()[0].GetReason(); got != "the update was rolled back: the task exited with code 0" {
		t.Errorf("reason %q", got)
	}
}

func TestBlockedUpdateAfterRestart(t *testing.T) {
	w := newWorld(t, nil)
	old := w.add(0, 1, "n1", running, running)
	restarted := model.Clone(w.state.Task(old))
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	w.set(100, w.add(100, 1, "", running, pending), running, pending, "no suitable node")
	w.set(120, old, shutdown, api.TaskState_FAILED, "exit 1")
	restarted.Id, restarted.Meta = "restarted", nil
	w.put(121, restarted)
	w.want(160, health.Degraded, "update-blocked: no suitable node")
	if r := health.ProgressOf(w.state, w.state.Service("s"), at(160)); r.Unschedulable == "" {
		t.Errorf("rollout %+v", r)
	}
}

// TestCanaryBesideBrokenVersion checks that the error of the version that is being replaced does not block the update.
func TestCanaryBesideBrokenVersion(t *testing.T) {
	w := newWorld(t, nil)
	image := w.state.Service("s").GetSpec().GetTask().GetContainer().GetImage()
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	w.add(100, 1, "n1", running, running)
	w.update(105, image, api.UpdateStatus_UPDATING)
	w.set(105, w.add(105, 1, "n1", running, starting), running, starting, "registry unreachable")
	w.update(105, "web:2", api.UpdateStatus_UPDATING)
	w.want(200, health.Changing)
}

func voter(node string, up bool) *api.RaftMember {
	m := &api.RaftMember{NodeId: node, Status: &api.RaftMemberStatus{Reachability: api.RaftMemberStatus_UNREACHABLE}}
	if up {
		m.Status.Reachability = api.RaftMemberStatus_REACHABLE
	}
	return m
}

func TestLostNodeIsOneProblem(t *testing.T) {
	w := newWorld(t, nil)
	w.voters = []*api.RaftMember{voter("n1", true), voter("n2", false), voter("n3", true)}
	w.add(0, 1, "n2", running, running)
	w.node(1000, "n2", inState(api.NodeStatus_DOWN))
	w.set(1000, w.add(1000, 1, "", running, pending), running, pending, "no suitable node (its data is on node n2)")
	w.node(1040, "n2", func(n *api.Node) { n.Status.Message += "; its fenced tasks have stopped" })
	r := w.want(1050, health.Down, "node-down: node n2 (n2) is down: heartbeat failure; as a result, service web is down "+
		"(runs 0 of 1 tasks): no suitable node (its data is on node n2); 2 of 3 managers are reachable")
	w.wantSince(r, 1000)
	if got := r.GetServices()[0].GetShortSince().AsTime(); !got.Equal(at(1000)) {
		t.Errorf("the service is down since %v", got)
	}
}

func TestUnknownNode(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n2", running, running)
	w.node(100, "n2", inState(api.NodeStatus_DISCONNECTED))
	w.want(130, health.Healthy)
	w.node(200, "n2", inState(api.NodeStatus_UNKNOWN))
	w.want(205, health.Healthy)
	w.want(210, health.Unknown, "node-unknown: node n2")
	w.node(215, "n2", inState(api.NodeStatus_DOWN))
	w.wantSince(w.want(216, health.Down, "node-down: service web is down"), 200)
}

func TestSeveralNodesAreOneProblem(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 0 })
	for state, want := range map[api.NodeStatus_State]string{
		api.NodeStatus_UNKNOWN: "node-unknown: nodes n1 (n1), n2 (n2)", api.NodeStatus_DOWN: "node-down: nodes n1 (n1), n2 (n2) are down",
	} {
		w.node(100, "n1", inState(state))
		w.node(100, "n2", inState(state))
		w.want(200, health.Idle, want)
	}
}

func TestManagerWithoutVote(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	w.voters = []*api.RaftMember{voter("n1", true)}
	w.node(100, "n2", func(n *api.Node) { n.Role, n.Spec.DesiredRole = api.NodeRole_MANAGER, api.NodeRole_MANAGER })
	w.want(105, health.Healthy)
	w.want(115, health.Healthy, "manager-without-vote: port 2377 of 10.0.0.2")
	w.node(120, "n2", inState(api.NodeStatus_UNKNOWN))
	w.want(190, health.Healthy, "node-unknown: no contact")
	w.node(200, "n2", inState(api.NodeStatus_DOWN))
	if q := w.want(201, health.Healthy, "node-down: manager n2 cannot vote").GetQuorum(); q.GetVoters() != 1 || q.GetNeeded() != 1 {
		t.Errorf("quorum %v", q)
	}
}

// report sends a report from a node whose clock is an hour ahead, about faults that have just begun.
func (w *world) report(second int, node string, r *skepv1.NodeReport) {
	r.SentAt = timestamppb.New(at(second + 3600))
	for _, f := range r.GetPaths() {
		f.Since = r.GetSentAt()
	}
	for _, f := range r.GetTasks() {
		f.Since = r.GetSentAt()
	}
	w.observer.Report(node, r, at(second))
}

func TestTaskFaults(t *testing.T) {
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	fault := func(kind skepv1.TaskFault_Kind) *skepv1.NodeReport {
		return &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{{TaskId: id, Kind: kind, Detail: "detail"}}}
	}
	w.report(10, "n2", fault(skepv1.TaskFault_KIND_HEALTH_CHECK)) // not its task
	w.want(100, health.Healthy)
	w.report(100, "n1", fault(skepv1.TaskFault_KIND_HEALTH_CHECK))
	w.want(105, health.Healthy)
	w.wantSince(w.want(110, health.Degraded, "health-check-failing: detail"), 100)
	w.report(200, "n1", fault(skepv1.TaskFault_KIND_LOG_SERVER))
	w.want(210, health.Healthy, "log-server-unreachable: detail")
	w.report(300, "n1", fault(skepv1.TaskFault_KIND_OUT_OF_MEMORY))
	w.want(301, health.Healthy, "process-out-of-memory: detail")
	w.want(1000, health.Healthy)
	if notes := health.Notes(w.input(1000), w.state.Service("s"), at(1000)); !slices.Equal(notes,
		[]string{"task web.1 on n1: a process was killed: detail"}) {
		t.Errorf("notes %q", notes)
	}
}

func TestPaths(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	path := func(from, to string, largest uint32) {
		w.report(100, "n"+from, &skepv1.NodeReport{Paths: []*skepv1.PathFault{
			{PeerId: "n" + to, Addr: "10.0.0." + from, PeerAddr: "10.0.0." + to, Port: 4789, Mtu: 1450, Largest: largest},
		}})
	}
	path("1", "2", 1350)
	w.want(100, health.Healthy, "path-mtu: com.docker.network.driver.mtu=1350")
	path("1", "2", 0)
	path("2", "1", 0)
	w.want(100, health.Healthy, "path-blocked: between n1 (10.0.0.1) and n2 (10.0.0.2): allow UDP port 4789")
	w.report(110, "n2", new(skepv1.NodeReport))
	w.node(110, "n2", inState(api.NodeStatus_DISCONNECTED))
	w.want(120, health.Healthy)
	w.node(130, "n2", inState(api.NodeStatus_READY))
	w.want(135, health.Healthy)
	w.want(140, health.Healthy, "path-blocked: UDP port 4789")
	w.node(150, "n2", func(n *api.Node) { n.Description.Engine.Labels = nil }) // an older version
	w.want(200, health.Healthy)
}

func TestFailedRotation(t *testing.T) {
	using := func(id string) *api.ServiceSpec {
		return &api.ServiceSpec{
			Annotations: &api.Annotations{Name: "web"}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Image: "web:1", Secrets: []*api.SecretReference{{SecretId: id, SecretName: "password"}},
			}}},
		}
	}
	w := newWorld(t, nil)
	change := func(second int, spec, previous *api.ServiceSpec) {
		w.put(second, &api.Service{Id: "s", Meta: w.state.Service("s").GetMeta(), Spec: spec, PreviousSpec: previous})
	}
	change(0, using("old"), nil)
	w.add(0, 1, "n1", running, running)
	w.put(100, &api.Secret{
		Id: "old", Spec: &api.SecretSpec{
			Annotations: &api.Annotations{Name: "password.1", Labels: map[string]string{secretspec.FormerSecretLabel: "password"}},
		},
	})
	w.put(100, &api.Secret{Id: "new", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "password"}}})
	change(100, using("new"), using("old"))
	w.update(110, "web:1", api.UpdateStatus_PAUSED)
	w.want(120, health.Degraded, "update-paused: run `skep secret rollback password`")

	change(130, using("old"), nil) // the service was rolled back, not the secret
	if got := evaluate(w.T, w.input(140), at(140)).GetDetails(); len(got) != 1 || got[0].GetCode() != "secret-rotation-undone" {
		t.Errorf("problems %v", got)
	}
}

// TestOutageAfterAbandonedUpdate: a task that an update prepared and gave up is not where an outage begins.
func TestOutageAfterAbandonedUpdate(t *testing.T) {
	w := newWorld(t, nil)
	old := w.add(0, 1, "n1", running, running)
	w.set(110, w.add(100, 1, "", ready, pending), shutdown, shutdown, "")
	w.set(300, old, shutdown, failed, "exit 1")
	w.set(300, w.add(300, 1, "", running, pending), running, pending, "no suitable node")
	r := evaluate(w.T, w.input(330), at(330))
	if len(r.GetDetails()) != 1 {
		t.Fatalf("problems %v", r.GetDetails())
	}
	w.wantSince(r, 300)
}

func TestRolloutShowsImageProgress(t *testing.T) {
	const progress = "preparing: copying from another node: 6MB of 30MB of the image are here"
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, api.TaskState_PREPARING)
	task := model.Clone(w.state.Task(id))
	task.Status.Message = progress
	w.put(5, task)
	if r := health.ProgressOf(w.state, w.state.Service("s"), at(6)); r.Waiting != progress {
		t.Errorf("waiting for %q", r.Waiting)
	}
}

func TestStayedUp(t *testing.T) {
	w := newWorld(t, nil)
	w.add(10, 1, "n1", running, running)
	early, late := health.ProgressOf(w.state, w.state.Service("s"), at(14)), health.ProgressOf(w.state, w.state.Service("s"), at(15))
	if early.GetStayedUp() || !late.GetStayedUp() {
		t.Errorf("during the monitor period: %v, after it: %v", early.GetStayedUp(), late.GetStayedUp())
	}
}
