package deployments_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func newState(t *testing.T) *replica.Memory {
	t.Helper()
	state := fixture.NewState(t)
	return state
}

func report(t *testing.T, state *replica.Memory, who string, req *skepv1.ReportDeploymentRequest) (d *skepv1.DeploymentSummary, err error) {
	t.Helper()
	_, err = state.Update(t.Context(), func(tx *store.Tx) error {
		d, err = deployments.AfterReport(tx, rand.Reader, req, who, req.GetCommit())
		if err != nil {
			return err
		}
		return deployments.PutSummary(tx, rand.Reader, d)
	})
	return d, err
}

func TestSummariesAreBounded(t *testing.T) {
	state, long := newState(t), strings.Repeat("\U0001F41D", 200)
	for i := range 1000 {
		req := &skepv1.ReportDeploymentRequest{
			Stack: "shop", Id: fmt.Sprint("d", i), Attempt: "a", State: deployments.BuildFailed, Message: long, Error: strings.Repeat(long, 9),
			Warnings: slices.Repeat([]string{long}, 9), Commit: &skepv1.GitCommit{Id: "3f2a91c", Subject: long[:400], Author: long[:200]},
		}
		if i == 7 {
			req.State = deployments.Deployed
		}
		if _, err := report(t, state, "user anna", req); err != nil {
			t.Fatal(err)
		}
	}
	list := deployments.Summaries(state.View(), "shop")
	if len(list) != 20 || list[0].GetId() != "d999" || list[19].GetId() != "d7" || list[0].GetWarningCount() != 9 {
		t.Fatalf("%d summaries, from %s to %s", len(list), list[0].GetId(), list[len(list)-1].GetId())
	}
	if size := proto.Size(list[0]); size > 2<<10 || list[0].GetError() == "" {
		t.Errorf("%d bytes, with the error %q", size, list[0].GetError())
	}
	var refusal error
	for i := 0; refusal == nil && i < 200; i++ {
		_, refusal = report(t, state, "user anna", &skepv1.ReportDeploymentRequest{Stack: fmt.Sprint("typo", i), Id: "d", Attempt: "a"})
	}
	if refusal == nil {
		t.Error("any number of stacks without services can have summaries")
	}
}

func TestRetriesShareASummary(t *testing.T) {
	state := newState(t)
	step := func(job, attempt string, reported, want, verdict deployments.State) *skepv1.DeploymentSummary {
		t.Helper()
		d, err := report(t, state, job, &skepv1.ReportDeploymentRequest{Stack: "shop", Id: "d", Attempt: attempt, State: reported})
		if d.GetState() != want || d.GetVerdict() != verdict {
			t.Fatalf("attempt %s reports %s: %v, %v", attempt, reported, d, err)
		}
		return d
	}
	const job, restarted, failed = "task skep-git_shop.1.a", "task skep-git_shop.1.b", deployments.BuildFailed
	first := step(job, "a", failed, failed, failed)
	step(job, "a", 0, failed, failed) // a report that was delayed
	step(restarted, "b", 0, deployments.Preparing, failed)
	if again := step(restarted, "b", failed, failed, failed); !proto.Equal(again.GetVerdictAt(), first.GetVerdictAt()) {
		t.Error("the same verdict has a new time")
	}
	if _, err := report(t, state, "user bert", &skepv1.ReportDeploymentRequest{Stack: "shop", Id: "d", Attempt: "c"}); err == nil {
		t.Error("another user changes the summary")
	}
}

func TestSubmittedSummary(t *testing.T) {
	const who = "user anna"
	state := newState(t)
	for _, id := range []string{"slow", "fast"} {
		if _, err := report(t, state, who, &skepv1.ReportDeploymentRequest{Stack: "shop", Id: id, Attempt: "a"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		if _, err := deployments.Submit(tx, rand.Reader, "slow", who, "", &skepv1.Deployment{Stack: "shop", Id: "run"}, false); err != nil {
			return err
		}
		d := deployments.SummaryOf(tx.Snapshot(), "shop", "slow")
		deployments.End(tx, d, deployments.Interrupted, "no quorum", nil)
		return deployments.PutSummary(tx, rand.Reader, d)
	}); err != nil {
		t.Fatal(err)
	}
	if list := deployments.Summaries(state.View(), "shop"); len(list) != 2 || list[0].GetId() != "slow" {
		t.Errorf("the one that the leader received last is not the newest: %v", list)
	}
	d, err := report(t, state, who, &skepv1.ReportDeploymentRequest{Stack: "shop", Id: "slow", Attempt: "a", State: deployments.Failed})
	if d.GetState() != deployments.Interrupted {
		t.Errorf("the client has overwritten the leader's verdict: %v, %v", d, err)
	}
}
