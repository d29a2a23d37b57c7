package insight_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestExplain(t *testing.T) {
	run := api.TaskState_RUNNING
	waiting := fixture.Task("t2", "s", 2, run, api.TaskState_PENDING)
	waiting.Spec = &api.TaskSpec{Resources: &api.ResourceRequirements{Reservations: &api.Resources{NanoCpus: 1e9}}}
	waiting.NodeId, waiting.Status.Err = "", "no suitable node (insufficient resources on 1 node)"
	state := fixture.NewState(t, fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_READY),
		fixture.Service("s", "web", func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 }),
		fixture.Task("t1", "s", 1, run, run), waiting, fixture.Task("t0", "s", 1, api.TaskState_SHUTDOWN, api.TaskState_FAILED))
	insight := insight.New(state, fixture.Members{})
	resp, err := insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: "WEB"})
	if err != nil {
		t.Fatal(err)
	}
	var order []string
	for _, e := range resp.GetTasks() {
		order = append(order, e.GetTaskId()+" "+e.GetNodeName()+" "+e.GetState())
	}
	if diff := cmp.Diff([]string{"t1 hostn1 running", "t2  pending", "t0 hostn1 failed"}, order); diff != "" {
		t.Error(diff)
	}
	refusals := []*skepv1.Refusal{{
		Filter: "Resource", Reason: "insufficient resources on 1 node", NodeIds: []string{"n1"}, NodeNames: []string{"hostn1"},
		Shortages: []*skepv1.Shortage{{NodeId: "n1", NodeName: "hostn1", What: "cpu", Wanted: 1e9}},
	}}
	for i, want := range [][]*skepv1.Refusal{nil, refusals, nil} { // only t2 waits
		if diff := cmp.Diff(want, resp.GetTasks()[i].GetRefusals(), protocmp.Transform()); diff != "" {
			t.Errorf("%s: %s", resp.GetTasks()[i].GetTaskId(), diff)
		}
	}
	want := []string{"1 of 2 tasks run: no suitable node (insufficient resources on 1 node)"}
	if diff := cmp.Diff(want, resp.GetNotes()); diff != "" {
		t.Error(diff)
	}
	for _, typed := range []string{"t2", "web.2"} {
		one, err := insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: typed})
		if err != nil || len(one.GetTasks()) != 1 || one.GetTasks()[0].GetTaskId() != "t2" || one.GetServiceName() != "web" {
			t.Errorf("%s: %v %v", typed, one, err)
		}
	}
	_, err = insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: "nope"})
	fixture.WantStatus(t, err, codes.NotFound, "service or task nope not found")
	_, err = insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: "t"})
	fixture.WantStatus(t, err, codes.InvalidArgument, "t is ambiguous (3 matches found)")
}

// TestSchedulerExplains asks the real scheduler about a task that wants too much.
func TestSchedulerExplains(t *testing.T) {
	pending := fixture.Task("t1", "s", 1, api.TaskState_RUNNING, api.TaskState_PENDING)
	pending.NodeId = ""
	pending.Spec.Resources = &api.ResourceRequirements{Reservations: &api.Resources{NanoCpus: 4e9}}
	small := fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_READY)
	small.Description.Resources = &api.Resources{NanoCpus: 1e9}
	state := fixture.NewState(t, small, fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_DOWN), fixture.Service("s", "web"), pending)
	resp, err := insight.New(state, fixture.Members{}).Explain(t.Context(), &skepv1.ExplainRequest{Target: "web"})
	if err != nil {
		t.Fatal(err)
	}
	refused := make(map[string]string)
	for _, r := range resp.GetTasks()[0].GetRefusals() {
		for i, id := range r.GetNodeIds() {
			refused[id] = r.GetNodeNames()[i] + ": " + r.GetReason()
		}
	}
	want := map[string]string{"n1": "hostn1: insufficient resources on 1 node", "n2": "hostn2: 1 node not available for new tasks"}
	if diff := cmp.Diff(want, refused); diff != "" {
		t.Error(diff)
	}
}

// TestExplainsMachines: the explanation of a task that waits for an unprepared host includes the command
// that fixes it.
func TestExplainsMachines(t *testing.T) {
	pending := fixture.Task("t1", "s", 1, api.TaskState_RUNNING, api.TaskState_PENDING)
	pending.NodeId = ""
	pending.Spec.Resources = &api.ResourceRequirements{Limits: &api.Resources{MemoryBytes: 1 << 20}}
	pi := fixture.Node("pi", api.NodeRole_WORKER, api.NodeStatus_READY)
	pi.Description.Engine = &api.EngineDescription{Labels: map[string]string{
		nodespec.LacksLabel + nodespec.LacksMemory: "memory cannot be limited; run `reboot`", nodespec.LacksLabel + "space": "the disk is full",
	}}
	resp, err := insight.New(fixture.NewState(t, pi, fixture.Service("s", "web"), pending),
		fixture.Members{}).Explain(t.Context(), &skepv1.ExplainRequest{Target: "web"})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(resp.GetNotes(), "hostpi: memory cannot be limited; run `reboot`") ||
		strings.Contains(strings.Join(resp.GetNotes(), ""), "disk") {
		t.Errorf("%q", resp.GetNotes())
	}
}

func TestOverview(t *testing.T) {
	run := api.TaskState_RUNNING
	down := fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_DOWN)
	down.Status.Message = "heartbeat failure"
	state := fixture.NewState(t, fixture.Cluster(), fixture.Node("n1", api.NodeRole_MANAGER, api.NodeStatus_READY), down,
		fixture.Service("s", "web", func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 }), fixture.Task("t1", "s", 1, run, run))
	insight := insight.New(state,
		fixture.Members{fixture.Member(1, "n1", true), fixture.Member(2, "n3", true), fixture.Member(3, "n4", false)})
	resp, err := insight.Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil {
		t.Fatal(err)
	}
	want := &skepv1.OverviewResponse{
		ClusterId: "cluster", LeaderId: "n1", RaftIndex: state.View().Index(),
		Health: "down", Summary: "1 node is down", Quorum: &skepv1.Quorum{Voters: 3, Reachable: 2, Needed: 2},
		Nodes: []*skepv1.NodeOverview{
			{
				Id: "n1", Hostname: "hostn1", Role: "manager", State: "ready", Availability: "active", Leader: true,
				Reachability: "reachable", RunningTasks: 1, Health: "healthy",
			},
			{Id: "n2", Hostname: "hostn2", Role: "worker", State: "down", Availability: "active", Message: "heartbeat failure", Health: "down"},
		},
		Services: []*skepv1.ServiceOverview{
			{Id: "s", Name: "web", Mode: "replicated", Desired: 2, Running: 1, Reason: "tasks are being created", Health: "changing"},
		},
		Level: &skepv1.LevelOverview{Level: 1, Newest: 1},
		Problems: []string{
			"node hostn2 (n2) is down: heartbeat failure",
			"2 of 3 managers are reachable: losing one more stops all changes, so bring managers back, " +
				"or remove the lost ones with `skep nodes rm NODE`",
		},
	}
	want.Details = []*skepv1.Problem{
		{Code: "node-down", Severity: skepv1.Severity_SEVERITY_DOWN, Kind: "node", Names: []string{"hostn2 (n2)"}, Text: want.GetProblems()[0]},
		{Code: "quorum-at-risk", Severity: skepv1.Severity_SEVERITY_SHORT, Kind: "swarm", Text: want.GetProblems()[1]},
	}
	want.Details[0].Command, want.Details[1].Command = "skep events hostn2", "skep nodes"
	want.Details[0].Subject, want.Details[0].Headline = "node hostn2 (n2)", "down"
	want.Details[1].Subject, want.Details[1].Headline = "the swarm", "2 of 3 managers are reachable"
	for _, p := range want.GetDetails() {
		p.Cause = p.GetText() // neither has consequences
	}
	times := []cmp.Option{
		protocmp.Transform(), protocmp.IgnoreFields(want, "valid_until", "notes"),
		protocmp.IgnoreFields(new(skepv1.Problem), "since"), protocmp.IgnoreFields(new(skepv1.ServiceOverview), "short_since"),
	}
	if diff := cmp.Diff(want, resp, times...); diff != "" {
		t.Error(diff)
	}
}

// TestFailsAgain: while a service tries again, it says what has failed before.
func TestFailsAgain(t *testing.T) {
	failed := fixture.Task("t0", "s", 1, api.TaskState_SHUTDOWN, api.TaskState_FAILED)
	failed.Status.Err = "task: non-zero exit (3)"
	state := fixture.NewState(t, fixture.Cluster(), fixture.Node("n1", api.NodeRole_MANAGER, api.NodeStatus_READY),
		fixture.Service("s", "web", func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 1 }), failed,
		fixture.Task("t1", "s", 1, api.TaskState_RUNNING, api.TaskState_PREPARING))
	resp, err := insight.New(state, fixture.Members{fixture.Member(1, "n1", true)}).Overview(t.Context(), new(skepv1.OverviewRequest))
	if err != nil || resp.GetServices()[0].GetReason() != failed.GetStatus().GetErr() {
		t.Errorf("%v %v", resp, err)
	}
}
