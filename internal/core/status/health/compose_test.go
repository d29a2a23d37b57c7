package health_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestRestartedSetupService(t *testing.T) {
	for line, policy := range map[string]*api.RestartPolicy{
		`restart: "no"`: nil, "deploy: {restart_policy: {condition: none}}": {Condition: api.RestartPolicy_ANY},
	} {
		w := newWorld(t, func(s *api.ServiceSpec) {
			s.Annotations.Labels, s.Task.Restart = map[string]string{stackname.Label: "shop"}, policy
		})
		for i := range 3 {
			w.add(5*i, 1, "n1", shutdown, complete)
		}
		w.add(15, 1, "n1", running, starting)
		if text := w.want(16, health.Down, "crash-loop: service web").GetDetails()[0].GetText(); !strings.Contains(text, line) {
			t.Errorf("status does not advise %s: %s", line, text)
		}
		p := health.ProgressOf(w.state, w.state.Service("s"), at(16))
		if len(p.GetRestarted()) != 3 || len(p.GetFailures()) != 0 || p.GetStarting() != 1 {
			t.Errorf("progress: %v", p)
		}
	}
}

func TestListenerAtOneAddress(t *testing.T) {
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	report := func(codes ...reason.Code) {
		task := model.Clone(w.state.Task(id))
		reason.SetError(task.GetStatus(), "", reason.Reason{Codes: codes, Subject: "10.0.1.3:80"})
		w.put(1, task)
	}
	report(reason.OneAddress)
	if notes := w.want(2, health.Healthy).GetNotes(); !strings.Contains(fmt.Sprint(notes), "listens-at-one-address") {
		t.Errorf("notes: %v", notes)
	}
	report(reason.OneAddress, reason.PortUnreachable)
	w.want(2, health.Degraded, "published-port-closed: service web: a task listens only at 10.0.1.3:80")
}
