package agent

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func TestCommandStartsOnlyWithItsClient(t *testing.T) {
	command := func(id string) *api.Task {
		one := task(id, api.TaskState_COMPLETE)
		one.ServiceAnnotations = &api.Annotations{
			Name: "web-run-" + id, Labels: map[string]string{workload.RunLabel: "web", workload.AttachLabel: "0x0"},
		}
		return one
	}
	inBubble(t, func(r *rig) {
		awaited, forgotten := command("a"), command("b")
		r.assign(awaited, forgotten)
		r.want("a", api.TaskState_STARTING, 0, 2)
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		go r.engine.Attach(ctx, model.TaskName(awaited), runtime.Stdio{Stdout: io.Discard})
		time.Sleep(clientTimeout)
		r.settle()
		r.want("a", api.TaskState_RUNNING, 1, 2)
		r.want("b", api.TaskState_FAILED, 1, 2)
		if !strings.Contains(r.m.err("b"), "did not attach") {
			r.Errorf("the error is %q", r.m.err("b"))
		}
	})
}
