package agent

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// recordingEngine is an engine that records the commands that run in containers, and when containers are stopped.
type recordingEngine struct {
	Engine

	mu    sync.Mutex
	heard []string
}

func (w *recordingEngine) note(what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.heard = append(w.heard, what)
}

func (w *recordingEngine) notes() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.heard)
}

func (w *recordingEngine) ExecCreate(ctx context.Context, id string, config *container.ExecCreateRequest) (string, error) {
	w.note(strings.Join(config.Cmd, " "))
	return w.Engine.ExecCreate(ctx, id, config)
}

func (w *recordingEngine) Stop(ctx context.Context, id, signal string, timeout *time.Duration) error {
	w.note("stop")
	return w.Engine.Stop(ctx, id, signal, timeout)
}

// withHooks runs a test with a witness. Commands of hooks are scripts of the fake runtime.
func withHooks(t *testing.T, test func(*rig, *recordingEngine)) {
	t.Helper()
	inBubble(t, func(r *rig) {
		w := &recordingEngine{Engine: r.engine}
		r.halt()
		r.runs = w
		r.start()
		test(r, w)
	})
}

func hooked(id string, desired api.TaskState, labels map[string]string) *api.Task {
	t := task(id, desired)
	t.ServiceAnnotations.Labels = labels
	return t
}

func script(text string) string {
	return containeropt.HookList([]containeropt.Hook{{Command: []string{text}}})
}

func TestPostStart(t *testing.T) {
	withHooks(t, func(r *rig, w *recordingEngine) {
		labels := map[string]string{
			"skep.post-start": containeropt.HookList([]containeropt.Hook{{Command: []string{"exit 0 after 5s"}}, {Command: []string{"second"}}}),
		}
		r.assign(hooked("t1", api.TaskState_RUNNING, labels))
		r.want("t1", api.TaskState_STARTING, 1, 1)
		time.Sleep(5 * time.Second)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		if diff := cmp.Diff([]string{"exit 0 after 5s", "second"}, w.notes()); diff != "" {
			t.Error(diff)
		}

		r.assign(hooked("t1", api.TaskState_RUNNING, labels),
			hooked("t2", api.TaskState_RUNNING, map[string]string{"skep.post-start": script("error no database; exit 3")}))
		r.want("t2", api.TaskState_FAILED, 1, 2)
		if got, want := r.m.err("t2"), "post_start hook exited with status 3: no database"; got != want {
			t.Errorf("the task says %q, want %q", got, want)
		}
	})
}

// A restarted daemon finds a container that is not healthy yet but whose hooks are done, and does not repeat them.
func TestPostStartOnce(t *testing.T) {
	withHooks(t, func(r *rig, w *recordingEngine) {
		slow := hooked("t1", api.TaskState_RUNNING, map[string]string{"skep.post-start": script("first")})
		slow.Spec.GetContainer().Command = []string{"healthy after 60s"}
		slow.Spec.GetContainer().Healthcheck = &api.HealthConfig{
			Test: []string{"CMD", "x"}, Interval: durationpb.New(time.Second), Retries: 3, StartPeriod: durationpb.New(2 * time.Minute),
		}
		r.assign(slow)
		r.want("t1", api.TaskState_STARTING, 1, 1)
		r.halt()
		r.start()
		time.Sleep(time.Minute)
		r.settle()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		if diff := cmp.Diff([]string{"first"}, w.notes()); diff != "" {
			t.Error(diff)
		}
	})
}

func TestPreStop(t *testing.T) {
	withHooks(t, func(r *rig, w *recordingEngine) {
		labels := map[string]string{"skep.pre-stop": script("exit 0 after 5s")}
		r.assign(hooked("t1", api.TaskState_RUNNING, labels))
		r.assign(hooked("t1", api.TaskState_SHUTDOWN, labels))
		r.want("t1", api.TaskState_RUNNING, 1, 1) // the hook runs, and so does the program
		r.assign(hooked("t1", api.TaskState_REMOVE, labels))
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		time.Sleep(2 * time.Second)
		r.want("t1", api.TaskState_SHUTDOWN, 0, 1)
		r.assign()
		r.want("t1", api.TaskState_SHUTDOWN, 0, 0)
		if diff := cmp.Diff([]string{"exit 0 after 5s", "stop"}, w.notes()); diff != "" {
			t.Error(diff)
		}
	})
}

// A hook that fails or hangs does not keep a container from stopping.
func TestPreStopFails(t *testing.T) {
	withHooks(t, func(r *rig, _ *recordingEngine) {
		for id, c := range map[string]struct{ hook, want string }{
			"fails": {"error busy; exit 4", "pre_stop hook exited with status 4: busy"},
			"hangs": {"exit 0 after 1h", "pre_stop hook took longer than four fifths of the grace period, 20s"},
		} {
			hook := map[string]string{"skep.pre-stop": script(c.hook)}
			deaf := func(desired api.TaskState) *api.Task {
				one := hooked(id, desired, hook)
				one.Spec.GetContainer().Command = []string{"ignore"}
				one.Spec.GetContainer().StopGracePeriod = durationpb.New(20 * time.Second)
				return one
			}
			r.assign(deaf(api.TaskState_RUNNING))
			begin := time.Now()
			r.assign(deaf(api.TaskState_SHUTDOWN))
			for r.m.last(id) != api.TaskState_SHUTDOWN && time.Since(begin) < time.Hour {
				time.Sleep(time.Second)
			}
			if took := time.Since(begin); took < 20*time.Second || took > 22*time.Second || r.m.err(id) != c.want {
				t.Errorf("the container that %s was stopped after %s: %q", id, took, r.m.err(id))
			}
		}
	})
}

func TestHookOutputIsRedacted(t *testing.T) {
	withHooks(t, func(r *rig, _ *recordingEngine) {
		one := hooked("t1", api.TaskState_RUNNING, map[string]string{"skep.post-start": script("error cannot log in with hunter2; exit 3")})
		one.GetSpec().GetContainer().Secrets = []*api.SecretReference{{
			SecretId: "secret", SecretName: "key",
			Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key", Uid: "0", Gid: "0", Mode: 0o400}},
		}}
		r.assign(one, &api.Secret{Id: "secret", Spec: &api.SecretSpec{Data: []byte("hunter2\n")}})
		r.want("t1", api.TaskState_FAILED, 0, 1)
		if got, want := r.m.err("t1"), "post_start hook exited with status 3: cannot log in with [secret]"; got != want {
			t.Errorf("the task says %q, want %q", got, want)
		}
	})
}
