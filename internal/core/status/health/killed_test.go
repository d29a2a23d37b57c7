package health_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestKilledTaskIsNoted(t *testing.T) {
	w := newWorld(t, nil)
	note := func() string { return health.ProgressOf(w.state, w.state.Service("s"), at(100)).GetKilled() }
	old := model.Clone(w.state.Task(w.add(0, 1, "n1", shutdown, shutdown)))
	reason.SetError(old.GetStatus(), "", reason.New(reason.Killed))
	w.put(10, old)
	w.update(10, "web:2", api.UpdateStatus_COMPLETED)
	next := w.add(10, 1, "n1", running, running)
	if got := note(); !strings.Contains(got, "did not exit within 10s") {
		t.Errorf("after a kill: %q", got)
	}
	w.set(20, next, shutdown, shutdown, "")
	w.add(20, 1, "n1", running, running)
	if got := note(); got != "" {
		t.Errorf("after an orderly stop: %q", got)
	}
}
