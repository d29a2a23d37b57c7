package deployments_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestRollbacksOfServicesRepair(t *testing.T) {
	state := fixture.NewState(t, fixture.Cluster())
	for _, step := range []struct {
		summary *skepv1.DeploymentSummary
		want    string
	}{
		{&skepv1.DeploymentSummary{Id: "bad", State: deployments.Failed, Broken: []string{"a", "b"}}, "services a, b are"},
		{&skepv1.DeploymentSummary{Id: "1", State: deployments.Failed, Rollback: new(skepv1.RollbackTarget)}, "services a, b are"},
		{&skepv1.DeploymentSummary{Id: "2", State: deployments.Deployed, Rollback: &skepv1.RollbackTarget{Service: "a"}}, "service b is"},
		{&skepv1.DeploymentSummary{Id: "3", State: deployments.Deployed, Rollback: &skepv1.RollbackTarget{Service: "b"}}, ""},
	} {
		step.summary.Stack = "shop"
		s, err := state.Update(t.Context(), func(tx *store.Tx) error {
			if err := deployments.PutSummary(tx, rand.Reader, step.summary); err != nil {
				return err
			}
			return deployments.MarkRepaired(tx, rand.Reader, step.summary)
		})
		if err != nil {
			t.Fatal(err)
		}
		got := deployments.BrokenText(deployments.SummaryOf(s, "shop", "bad"))
		if !strings.HasPrefix(got, step.want) || step.want == "" && got != "" {
			t.Errorf("after %s: %q, want %q", step.summary.GetId(), got, step.want)
		}
	}
}

func TestNodeOutOfMemoryAdvisesNoRollback(t *testing.T) {
	got := deployments.Explain(&skepv1.DeploymentSummary{
		State: deployments.Failed, Broken: []string{"db"}, Advice: "skep rollback shop 2", Error: lifecycle.OutOfMemory(0, true),
		Failure: &deployments.Failure{Code: deployments.CodeTasksFail, NodeOutOfMemory: true},
	})
	if strings.Contains(got, "rollback") || !strings.Contains(got, "free memory") {
		t.Error(got)
	}
}
