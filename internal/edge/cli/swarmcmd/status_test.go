package swarmcmd

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestProblemsAreDeduplicated(t *testing.T) {
	s := status{
		Problems: []string{
			"rpc error: code = Unknown desc = no leader", "rpc error: code = Unknown desc = no leader", "no leader", "node n2 is down",
		},
	}
	s.tidyProblems()
	if diff := cmp.Diff([]string{"no leader", "node n2 is down"}, s.Problems); diff != "" {
		t.Error(diff)
	}
}

func TestGlobalServiceWithoutNodeIsANote(t *testing.T) {
	var s status
	s.addOverview(nil, &skepv1.OverviewResponse{Health: health.Healthy, Services: []*skepv1.ServiceOverview{
		{Name: "agent", Mode: "global", Health: health.Idle, Reason: health.NoMatchingNode},
		{Name: "web", Mode: "replicated", Health: health.Idle},
	}})
	want := []string{"global service agent runs no tasks: " + health.NoMatchingNode + ". If that is not intended, correct its constraints"}
	if diff := cmp.Diff(want, s.Notes); diff != "" || s.health() != health.Healthy {
		t.Errorf("the swarm is %s; notes: %s", s.health(), diff)
	}
}

func TestProblemEntry(t *testing.T) {
	const whole = "node n2 is down; as a result, service db is down; service web is degraded"
	hit := []*skepv1.Problem{{Text: "service db is down"}, {Text: "service web is degraded"}}
	for name, c := range map[string]struct {
		problem *skepv1.Problem
		want    string
	}{
		"consequences": {
			&skepv1.Problem{Text: whole, Cause: "node n2 is down", Consequences: hit, Command: "skep explain db"},
			"node n2 is down\nas a result:\n  - service db is down\n  - service web is degraded\nnext step: run `skep explain db`",
		},
		"command in the text": {&skepv1.Problem{Cause: "run `skep resume web`", Command: "skep explain web"}, "run `skep resume web`"},
	} {
		if diff := cmp.Diff(c.want, entry(c.problem)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestWarningsOfTheNode(t *testing.T) {
	s := newStatus("", system.Info{
		Name: "m1", Swarm: swarm.Info{LocalNodeState: swarm.LocalNodeStateActive},
		Warnings: []string{"WARNING: No swap limit support", "the disk is full"},
	})
	want := []string{"node m1: the disk is full. Prune it"}
	s.addOverview(nil, &skepv1.OverviewResponse{Problems: want})
	if diff := cmp.Diff(want, s.Problems); diff != "" {
		t.Error(diff)
	}
}
