package insight_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestProblemsAreGrouped: 2,000 services that waited for the same once were 2,000 lines.
func TestProblemsAreGrouped(t *testing.T) {
	run := api.TaskState_RUNNING
	objects := []model.Object{
		fixture.Cluster(), fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_READY),
		fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_READY), fixture.Node("dead", api.NodeRole_WORKER, api.NodeStatus_DOWN),
	}
	for _, n := range objects[1:3] {
		n.(*api.Node).Description.Engine = &api.EngineDescription{
			Labels: map[string]string{nodespec.LacksLabel + "vxlan": "overlay networks do not work"},
		}
	}
	for i := range 100 {
		id := fmt.Sprintf("s%02d", i)
		waiting := fixture.Task("t"+id, id, 1, run, api.TaskState_PENDING)
		waiting.NodeId, waiting.Status.Err = "", fmt.Sprint("no suitable node ", i/50)
		objects = append(objects, fixture.Service(id, id), waiting)
	}
	lost := fixture.Task("lost", "db", 1, run, run)
	lost.NodeId = "dead"
	objects = append(objects, fixture.Service("db", "db"), lost)
	resp, err := insight.New(fixture.NewState(t, objects...), fixture.Members{}).Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{
		"node hostdead (dead) is down: no reason is known; as a result, service db is down (runs 0 of 1 tasks)",
		"50 services (s00, s01, s02, s03, s04, s05, s06, s07 and 42 more) lack tasks: no suitable node 0",
		"50 services (s50, s51, s52, s53, s54, s55, s56, s57 and 42 more) lack tasks: no suitable node 1",
		"2 nodes (hostn1, hostn2): overlay networks do not work",
	}
	got := slices.DeleteFunc(resp.GetProblems(), func(p string) bool { return strings.Contains(p, "manager") })
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	detail := resp.GetDetails()[slices.Index(resp.GetProblems(), want[0])].GetConsequences()[0]
	if detail.GetSeverity() != skepv1.Severity_SEVERITY_DOWN || detail.GetKind() != "service" ||
		!slices.Equal(detail.GetNames(), []string{"db"}) || detail.GetCommand() != "skep explain db" {
		t.Errorf("the same for programs: %v", detail)
	}
}

// TestShortSince: a service has been down since the first failure in a row, not since the last one or an
// update before.
func TestShortSince(t *testing.T) {
	at := func(minute int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: 60 * minute} }
	var objects []model.Object
	for i, state := range []api.TaskState{api.TaskState_SHUTDOWN, api.TaskState_FAILED, api.TaskState_REJECTED, api.TaskState_PENDING} {
		task := fixture.Task(fmt.Sprint("t", i), "s", 1, api.TaskState_SHUTDOWN, state)
		if state == api.TaskState_PENDING {
			task.DesiredState = api.TaskState_RUNNING
		}
		task.Meta = &api.Meta{CreatedAt: at(int64(i))}
		task.Status.Timestamp = at(int64(i) + 10)
		objects = append(objects, task)
	}
	resp, err := insight.New(fixture.NewState(t, append(objects, fixture.Cluster(), fixture.Service("s", "s"))...),
		fixture.Members{}).Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil {
		t.Fatal(err)
	}
	if got := resp.GetServices()[0].GetShortSince().AsTime(); !got.Equal(at(11).AsTime()) {
		t.Errorf("short since %s", got)
	}
}

// TestRunOnce: a service whose only task has ended well is complete, not 0 of 1 for ever.
func TestRunOnce(t *testing.T) {
	ended := fixture.Task("t", "s", 1, api.TaskState_SHUTDOWN, api.TaskState_COMPLETE)
	ended.Spec.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
	insight := insight.New(fixture.NewState(t, fixture.Cluster(), fixture.Service("s", "once"), ended), fixture.Members{})
	overview, err := insight.Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil {
		t.Fatal(err)
	}
	s := overview.GetServices()[0]
	if s.GetDesired() != 0 || !strings.HasPrefix(s.GetReason(), "complete") || len(overview.GetProblems()) != 0 {
		t.Errorf("%v, problems %q", s, overview.GetProblems())
	}
	e, err := insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: "once"})
	if err != nil || len(e.GetNotes()) != 1 || !strings.HasPrefix(e.GetNotes()[0], "complete") {
		t.Errorf("notes %q, %v", e.GetNotes(), err)
	}
}
