package health_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestLaggingNodeHasOneProblem(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	want := func(text string) {
		t.Helper()
		in := w.input(60)
		in.Observed.LaggingNodes = map[string]*timestamppb.Timestamp{"n2": timestamppb.New(at(20)), "removed": timestamppb.New(at(20))}
		r := evaluate(t, in, at(60))
		problems := r.GetDetails()
		if len(problems) != 1 || problems[0].GetCode() != problemcode.NetworkError || !strings.Contains(problems[0].GetText(), text) {
			t.Errorf("got %v, want only %q", problems, text)
		}
		if got := r.GetServices()[0].GetHealth(); got != health.Healthy {
			t.Errorf("the service is %s", got)
		}
	}
	want("n2 is behind with network changes")
	since := timestamppb.New(at(20))
	w.observer.Report("n2", &skepv1.NodeReport{NetworkError: "no space", NetworkErrorSince: since, SentAt: since}, at(20))
	want("n2 cannot apply network changes")
}

func TestProgressCountsUnroutedTasks(t *testing.T) {
	w := newWorld(t, nil)
	w.add(0, 1, "n1", running, running)
	late := w.add(0, 2, "n2", running, running)
	routed := func(task *api.Task) bool { return task.GetId() != late }
	p, err := health.RolloutProgress(w.state, &skepv1.GetRolloutRequest{ServiceId: "s"}, routed, at(10))
	if err != nil || p.GetUnrouted() != 1 {
		t.Errorf("got %v, %v; want one unrouted task", p, err)
	}
}
