package notify_test

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/notify"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestVerdictsAreAnnouncedOnce(t *testing.T) {
	state := fixture.NewState(t)
	fixture.RaiseLevel(t, state, feature.LevelSafeguards)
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
		{deployments.Deployed, 0, ""},
		{deployments.Failed, 7, "https://admin.example/skep/v1/ui/deployment?id=d1&name=shop"},
		{deployments.Deployed, 7, "deployed after"},
	} {
		d.Revision = c.revision
		got := step(c.state)
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") || strings.Contains(got, "output") || strings.Contains(got, "\n") {
			t.Errorf("step %d, %s: got %q, want %q", i, c.state, got, c.want)
		}
	}
}
