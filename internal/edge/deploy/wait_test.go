package deploy

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// observeTasks shows a watch the tasks of a service whose rollout has ended.
func observeTasks(w *watch, s swarm.Service, tasks []swarm.Task, now time.Time) error {
	p := fakeswarm.RolloutProgress(s, tasks)
	p.Rollout.Phase = rollout.Succeeded
	return w.observe(p, now)
}

// TestDependencies: a service that ran once must not hold up later deployments, and one that cannot run
// must say so.
func TestDependencies(t *testing.T) {
	now := time.Now()
	task := func(state swarm.TaskState, text string, age time.Duration) swarm.Task {
		return swarm.Task{
			ID: string(state), Slot: 1, NodeID: "n", DesiredState: swarm.TaskStateRunning, Meta: swarm.Meta{CreatedAt: now.Add(-age)},
			Status: swarm.TaskStatus{State: state, Err: text},
		}
	}
	const nowhere = "no suitable node (scheduling constraints not satisfied on 1 node)"
	for name, c := range map[string]struct {
		policy swarm.RestartPolicyCondition
		ended  bool
		tasks  []swarm.Task
		later  time.Duration // until the second look
		done   bool
		fails  string
	}{
		"runs":                    {policy: "any", tasks: []swarm.Task{task("running", "", time.Hour)}, done: true},
		"ran once long ago":       {policy: "none", tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"ended, and starts again": {policy: "any", tasks: []swarm.Task{task("complete", "", time.Hour)}},
		"is to end, and runs":     {policy: "none", ended: true, tasks: []swarm.Task{task("running", "", time.Hour)}},
		"is to end, and has":      {policy: "none", ended: true, tasks: []swarm.Task{task("complete", "", time.Hour)}, done: true},
		"failed long ago": {
			policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour)},
			fails: "exit 1\nits restart policy allows no other attempt",
		},
		"failed, and ran again": {
			policy: "none", ended: true, tasks: []swarm.Task{task("failed", "exit 1", time.Hour), task("complete", "", time.Minute)}, done: true,
		},
		"no node for it": {policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: time.Second},
		"no node for it since a while": {
			policy: "any", tasks: []swarm.Task{task("pending", nowhere, time.Hour)}, later: verdict.UnschedulableTimeout,
			fails: "service db: " + nowhere,
		},
	} {
		s := swarm.Service{Spec: swarm.ServiceSpec{
			Annotations: swarm.Annotations{Name: "db"}, Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{}},
			TaskTemplate: swarm.TaskSpec{RestartPolicy: &swarm.RestartPolicy{Condition: c.policy}},
		}}
		w := newWatch("id", verdict.Started)
		if c.ended {
			w.Goal = verdict.Completed
		}
		err := observeTasks(w, s, c.tasks, now)
		if err == nil && c.later > 0 {
			err = observeTasks(w, s, c.tasks, now.Add(c.later))
		}
		if (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
			t.Errorf("%s: %v, want an error with %q", name, err, c.fails)
		}
		if w.Verdict.IsReached() != c.done {
			t.Errorf("%s: done is %v, %v", name, w.Verdict.IsReached(), w.Progress)
		}
	}
}

// TestWaitFollowsOneRollout checks the outcome of a wait for each course that its rollout can take.
func TestWaitFollowsOneRollout(t *testing.T) {
	failure := &skepv1.RolloutCause{Code: skepv1.RolloutCause_CODE_TASK_FAILED, TaskId: "t1", Error: "exit 3"}
	at := func(phase skepv1.Rollout_Phase, edits ...func(*skepv1.RolloutProgress)) *skepv1.RolloutProgress {
		p := &skepv1.RolloutProgress{
			ServiceName: "web", Wanted: 2, Running: 2, Serving: 2, Monitor: durationpb.New(time.Hour),
			Rollout: &skepv1.Rollout{Id: 4, Kind: rollout.Update, Phase: phase, ServiceVersion: 30},
		}
		for _, edit := range edits {
			edit(p)
		}
		return p
	}
	next := func(kind skepv1.Rollout_Kind, phase skepv1.Rollout_Phase) func(*skepv1.RolloutProgress) {
		return func(p *skepv1.RolloutProgress) {
			p.Next = &skepv1.Rollout{Id: 5, Kind: kind, Phase: phase, Trigger: failure}
			if phase == rollout.Succeeded {
				p.Next.Replaced = timestamppb.Now()
			}
		}
	}
	failing := func(ids ...string) func(*skepv1.RolloutProgress) {
		return func(p *skepv1.RolloutProgress) {
			p.Running = 1
			for _, id := range ids {
				p.Failures = append(p.Failures, &skepv1.TaskFailure{TaskId: id, Text: "task failed: exit 3"})
			}
		}
	}
	for name, c := range map[string]struct {
		goal  verdict.Goal
		polls []*skepv1.RolloutProgress
		want  string // the last line, or the error
	}{
		"succeeds":     {polls: []*skepv1.RolloutProgress{at(rollout.Rolling), at(rollout.Succeeded)}, want: "web: 2/2 running (converged)"},
		"is monitored": {polls: []*skepv1.RolloutProgress{at(rollout.Monitoring)}, want: "web: 2/2 running (staying up)"},
		"succeeds within the failure ratio": {
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling), at(rollout.Rolling, failing("a", "b", "c")), at(rollout.Succeeded, failing("a"))},
			want:  "web: 1/2 running (the update succeeded)",
		},
		"succeeds and is replaced": {
			polls: []*skepv1.RolloutProgress{at(rollout.Succeeded, next(rollout.Update, rollout.Rolling))}, want: "web: 2/2 running (converged)",
		},
		"is being rolled back": {
			polls: []*skepv1.RolloutProgress{at(rollout.Failed, next(rollout.AutomaticRollback, rollout.Rolling))}, want: "web: 2/2 running (rolling back)",
		},
		"was rolled back": {
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling), at(rollout.Failed, next(rollout.AutomaticRollback, rollout.Succeeded))},
			want:  "service web was rolled back: rollback completed; last failure: exit 3",
		},
		"has just been scaled up from zero": {
			want: "web: 0/2 running",
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling, func(p *skepv1.RolloutProgress) {
				p.Running, p.Rollout.Waiting = 0, &skepv1.RolloutWait{Code: skepv1.RolloutWait_CODE_NO_TASKS}
			})},
		},
		"is replaced": {
			polls: []*skepv1.RolloutProgress{at(rollout.Superseded, next(rollout.Restore, rollout.Succeeded))},
			want:  "service web: another update or rollback has replaced this deployment\n`skep history web` shows it",
		},
		"is paused": {
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling, func(p *skepv1.RolloutProgress) { p.Rollout.Paused, p.Rollout.Cause = true, failure })},
			want:  "service web: the update is paused: failure or early termination of task t1; last failure: exit 3",
		},
		"is paused, and scaled": {
			goal: verdict.Replicas, want: "web: 2/2 running (staying up)",
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling, func(p *skepv1.RolloutProgress) { p.Rollout.Paused, p.Running, p.Old = true, 0, 2 })},
		},
		"keeps crashing": {
			polls: []*skepv1.RolloutProgress{at(rollout.Monitoring), at(rollout.Monitoring, failing("a", "b", "c"))},
			want:  "service web: task failed: exit 3\nsee `skep logs web` and `skep explain web`",
		},
		"has the wrong mount path": {
			want: "service web: wrong path",
			polls: []*skepv1.RolloutProgress{
				at(rollout.Monitoring, func(p *skepv1.RolloutProgress) { p.GaveUp = &skepv1.TaskFailure{Text: "wrong path", Permanent: true} }),
			},
		},
		"is scaled to zero": {
			want: "web: 0/0 running (stopping 1 task)",
			polls: []*skepv1.RolloutProgress{at(rollout.Rolling, func(p *skepv1.RolloutProgress) {
				p.Wanted, p.Running, p.Stopping, p.Rollout.Waiting = 0, 0, 1, &skepv1.RolloutWait{Code: skepv1.RolloutWait_CODE_NO_TASKS}
			})},
		},
	} {
		w, got := newWatch("id", c.goal), ""
		for _, p := range c.polls {
			if err := w.observe(p, time.Now()); err != nil {
				got = err.Error()
				break
			}
			got = w.Progress.String()
		}
		done := strings.Contains(c.want, "converged") || strings.Contains(c.want, "succeeded")
		if got != c.want || w.Verdict.IsReached() != done {
			t.Errorf("a rollout that %s: %q and done is %t, want %q", name, got, w.Verdict.IsReached(), c.want)
		}
		if c.goal == verdict.Success && w.request.GetId() != 4 {
			t.Errorf("a rollout that %s: the next poll asks for rollout %d", name, w.request.GetId())
		}
	}
}

// TestOutageIsNotTimeUp checks that after scaling, the monitor period starts again after the managers or the task's node
// were away.
func TestOutageIsNotTimeUp(t *testing.T) {
	const monitor, begin, end = 40 * time.Second, 10 * time.Second, 80 * time.Second
	for _, outage := range []string{"requests fail", "requests block", "node unresponsive"} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			skep := skepclient.NewWithTransport("test", roundTripper(func(*http.Request) (*http.Response, error) {
				response := httptest.NewRecorder()
				p := &skepv1.RolloutProgress{
					ServiceName: "web", Wanted: 1, Serving: 1, Monitor: durationpb.New(monitor), Rollout: &skepv1.Rollout{Phase: rollout.Succeeded},
				}
				switch now := time.Since(start); {
				case now < begin || now >= end:
				case outage == "requests fail":
					http.Error(response, "no leader", http.StatusServiceUnavailable)
					return response.Result(), nil
				case outage == "requests block":
					time.Sleep(end - now)
				default:
					p.UnresponsiveNode = "n"
				}
				_, err := response.WriteString(protojson.Format(p))
				return response.Result(), err
			}))
			err := follow(t.Context(), &feed{skep: skep}, watchesOf([]string{"web"}, verdict.Replicas), func([]string) {})
			if took := time.Since(start); err != nil || took < end+monitor || took > end+monitor+time.Second {
				t.Errorf("%s: the wait ended after %v with %v, want %v", outage, took, err, end+monitor)
			}
		})
	}
}

// TestWaitBeginsInOutage checks that a wait survives the loss of its manager before its first response.
func TestWaitBeginsInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		skep := skepclient.NewWithTransport("test", roundTripper(func(*http.Request) (*http.Response, error) {
			if time.Since(start) < 10*time.Second {
				return nil, syscall.ECONNREFUSED
			}
			response := httptest.NewRecorder()
			_, err := response.WriteString(protojson.Format(&skepv1.RolloutProgress{
				ServiceName: "web", Wanted: 1, Serving: 1, Rollout: &skepv1.Rollout{Phase: rollout.Succeeded},
			}))
			return response.Result(), err
		}))
		if err := follow(t.Context(), &feed{skep: skep}, watchesOf([]string{"web"}, verdict.Replicas), func([]string) {}); err != nil {
			t.Error(err)
		}
	})
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestLostDaemonIsTransient(t *testing.T) {
	d, err := client.New(client.WithHost("unix://" + t.TempDir() + "/gone.sock"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = skepclient.New(d).Rollout(t.Context(), &skepv1.GetRolloutRequest{ServiceId: "s"})
	if !Transient(err) {
		t.Errorf("%v is not transient", err)
	}
	overSSH := skepclient.NewWithTransport("ssh://m1", roundTripper(func(*http.Request) (*http.Response, error) {
		return nil, errors.New("ssh has exited")
	}))
	_, err = overSSH.Rollout(t.Context(), &skepv1.GetRolloutRequest{ServiceId: "s"})
	if !Transient(err) {
		t.Errorf("%v is not transient", err)
	}
}

func TestTransientErrorsOfSkepAPI(t *testing.T) {
	for status, want := range map[int]bool{400: false, 403: false, 500: true, 501: false, 503: true} {
		if got := Transient(fmt.Errorf("refresh: %w", &skepclient.Error{StatusCode: status})); got != want {
			t.Errorf("status %d: transient is %t", status, got)
		}
	}
}
