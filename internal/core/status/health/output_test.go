package health_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// The output is found by its field, whatever words introduce it. Only the errors of older nodes need known words.
func TestOmitOutput(t *testing.T) {
	const output = ", and wrote PRIVATE"
	fail := func(w *world, second int, desired, state api.TaskState) {
		task := model.Clone(w.state.Task(w.add(second, 1, "n1", desired, state)))
		reason.SetError(task.GetStatus(), "it is failing"+output, reason.Reason{Codes: []reason.Code{reason.NotReady}, Output: output})
		w.put(second, task)
	}
	for name, prepare := range map[string]func(*world){
		"failed":    func(w *world) { fail(w, 0, shutdown, failed) },
		"not ready": func(w *world) { fail(w, 0, running, running) },
		"crash loop": func(w *world) {
			for second := range 3 {
				fail(w, second, shutdown, failed)
			}
		},
		"older node": func(w *world) {
			w.set(1, w.add(0, 1, "n1", running, running), shutdown, failed, "it is failing; last log lines: PRIVATE")
		},
		"health check": func(w *world) {
			fault := &skepv1.TaskFault{TaskId: w.add(0, 1, "n1", running, running), Kind: skepv1.TaskFault_KIND_HEALTH_CHECK, Detail: "PRIVATE"}
			w.observer.Report("n1", &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{fault}}, at(1))
		},
	} {
		w := newWorld(t, nil)
		prepare(w)
		in := w.input(20)
		for _, in.OmitOutput = range []bool{false, true} {
			text := strings.Join(evaluate(t, in, at(20)).GetProblems(), "\n")
			if !strings.Contains(text, "is failing") || strings.Contains(text, "PRIVATE") == in.OmitOutput {
				t.Errorf("%s, OmitOutput %t: %s", name, in.OmitOutput, text)
			}
		}
	}
	cause := &skepv1.RolloutCause{Error: "it is failing" + output, Detail: "the canary is failing" + output, Output: output}
	if got := rollout.WithoutOutput(&skepv1.Rollout{Cause: cause, Trigger: cause}); strings.Contains(got.String(), "PRIVATE") {
		t.Errorf("the rollout still has the output: %v", got)
	}
}
