package notify_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestVerdictsAreAnnouncedOnce(t *testing.T) {
	state := fixture.NewState(t)
	target := &skepv1.NotifyTarget{Name: "ops", Deployments: new(true)}
	record := notify.NewRecord(target, nil)
	d := &skepv1.DeploymentSummary{
		Stack: "shop", Id: "d1", DeploymentId: "r1", Commit: &skepv1.GitCommit{Id: "3f2a91c000", Subject: "Add search", Author: "Test Author"},
	}
	// step gives the deployment a state, and returns the message about it.
	step := func(next deployments.State) string {
		t.Helper()
		s, err := state.Update(t.Context(), func(tx *store.Tx) error {
			if d.State = next; !deployments.IsOpen(d) {
				deployments.End(tx, d, next, "output of the build")
			}
			settings := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "admin.example"}}
			if err := routes.Settings().Put(tx, rand.Reader, settings); err != nil {
				return err
			}
			return deployments.PutSummary(tx, rand.Reader, d)
		})
		if err != nil {
			t.Fatal(err)
		}
		record.Queue = nil
		record = notify.Decide(notify.View{Record: record, Findings: notify.Deployments(s, time.Now()), NewID: rand.Text}, time.Now()).Record
		return notify.Summary(target, append(record.GetQueue(), nil)[0])
	}
	for i, c := range []struct {
		state    deployments.State
		revision uint64
		want     string
	}{
		{deployments.Preparing, 0, ""},
		{deployments.Waiting, 0, ""},
		{deployments.BuildFailed, 0, "stack shop: 3f2a91c Add search, by Test Author: build failed after"},
		{deployments.Preparing, 0, ""},
		{deployments.BuildFailed, 0, ""},
		{deployments.Deployed, 0, "deployed after"}, // it changes nothing, but ends a failure
		{deployments.Failed, 7, "https://admin.example/skep/v1/ui/deployment?id=d1&name=shop"},
		{deployments.Deployed, 7, "deployed after"},
		{deployments.Waiting, 0, ""},
		{deployments.Deployed, 0, ""},
	} {
		d.Revision = c.revision
		got := step(c.state)
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || strings.Contains(got, "output") || strings.Contains(got, "\n") {
			t.Errorf("step %d, %s: got %q, want %q", i, c.state, got, c.want)
		}
	}
}

// TestConsequenceIsNotResolved: a problem that was announced before the deployment had its verdict has not ended.
func TestConsequenceIsNotResolved(t *testing.T) {
	s, target := fixture.NewState(t).View(), &skepv1.NotifyTarget{Name: "ops"}
	crash := &skepv1.Problem{Code: problemcode.UpdatePaused, Kind: "service", Names: []string{"shop_web"}, Text: "paused"}
	failed := &skepv1.Problem{
		Code: problemcode.DeploymentFailed, Kind: "swarm", Names: []string{"shop"}, Text: "failed", Consequences: []*skepv1.Problem{crash},
	}
	plan, now := notify.Plan{Record: notify.NewRecord(target, nil)}, time.Now()
	var got []string
	for _, p := range []*skepv1.Problem{crash, crash, failed, failed, failed} {
		now = now.Add(2 * notify.Delay)
		findings := notify.Findings(s, target, []*skepv1.Problem{p})
		plan = notify.Decide(notify.View{Record: plan.Record, Since: plan.Since, Findings: findings, NewID: rand.Text}, now)
	}
	for _, message := range plan.Record.GetQueue() {
		for _, item := range message.GetItems() {
			got = append(got, item.GetStatus()+" "+item.GetCode())
		}
	}
	if strings.Join(got, ", ") != "problem update-paused, problem deployment-failed" {
		t.Errorf("got %q", got)
	}
}
