package agent

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// memoryEngine has containers with one process each.
type memoryEngine struct {
	Engine

	kill  runtime.OOMKill
	held  map[string]int64
	score int
}

func (e *memoryEngine) LastOOMKill(context.Context, string) runtime.OOMKill { return e.kill }
func (e *memoryEngine) HeldMemory(id string) int64                          { return e.held[id] }

func (e *memoryEngine) ShiftOOMScore(_ string, from, to int) {
	if e.score == from {
		e.score = to
	}
}

func TestScoreFollowsReservation(t *testing.T) {
	for name, c := range map[string]struct {
		labels    map[string]string
		protected string
		want      string
	}{
		"defaults":  {nil, "", "[1 300 1]"},
		"protected": {nil, "true", "[1 1 1]"},
		"own score": {map[string]string{"skep.oom-score-adj": "0"}, "", "[0 0 0]"},
	} {
		task := &api.Task{
			Annotations:        &api.Annotations{Labels: map[string]string{workload.ProtectedLabel: c.protected}},
			ServiceAnnotations: &api.Annotations{Labels: c.labels},
			Spec:               &api.TaskSpec{Resources: &api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: 100}}},
		}
		engine := &memoryEngine{score: initialScore(task)}
		m := &managed{w: &worker{cfg: &Config{Engine: engine}}}
		var scores []int
		for _, held := range []int64{100, 101, 99} {
			engine.held = map[string]int64{"c": held}
			m.followReservation(task, "c")
			scores = append(scores, engine.score)
		}
		if got := fmt.Sprint(scores); got != c.want {
			t.Errorf("%s: the scores are %s, want %s", name, got, c.want)
		}
	}
}

func TestExitNamesMemoryHolders(t *testing.T) {
	engine := &memoryEngine{
		kill: runtime.OOMKill{At: time.Now(), OfNode: true, Held: 120}, held: map[string]int64{"a": 100, "b": 200, "c": 5, "victim": 9},
	}
	w := &worker{cfg: &Config{Engine: engine}, tasks: map[string]*managed{}}
	for id, service := range map[string]string{"a": "web", "b": "web", "c": "small", "victim": "db"} {
		w.tasks[id] = &managed{task: &api.Task{Id: id, ServiceId: service, Status: &api.TaskStatus{
			RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: id}},
		}}}
	}
	exitAfter := func(d time.Duration) lifecycle.Exit {
		x := lifecycle.Exit{OOMKilled: true}
		state := &container.State{FinishedAt: engine.kill.At.Add(d).Format(time.RFC3339Nano)}
		w.explainOOM(t.Context(), &x, w.tasks["victim"].task, &container.InspectResponse{State: state})
		return x
	}
	x, holders := exitAfter(time.Second), ""
	for _, h := range x.MemoryHolders {
		holders += fmt.Sprintf("%s=%d ", h.GetServiceId(), h.GetBytes())
	}
	if !x.NodeOutOfMemory || holders != "web=300 db=120 " {
		t.Errorf("the exit is %+v", x)
	}
	if exitAfter(time.Hour).OOMKilled {
		t.Error("an exit is attributed to a kill an hour before it")
	}
}

func TestLaterKillIsReportedAgain(t *testing.T) {
	var f faults
	for _, c := range []struct{ killed, reported int64 }{{1, 1}, {600, 1}, {3601, 3601}} {
		f.setTasks([]*skepv1.TaskFault{{Kind: skepv1.TaskFault_KIND_OUT_OF_MEMORY, Since: stamp(time.Unix(c.killed, 0))}})
		if got := f.tasks[0].GetSince().GetSeconds(); got != c.reported {
			t.Errorf("after a kill in second %d, the fault is from second %d", c.killed, got)
		}
	}
}
