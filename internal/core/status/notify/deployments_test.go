package notify_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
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
			d.State = next
			if !deployments.IsOpen(d) {
				deployments.End(tx, d, next, "output of the build", nil)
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

// TestUnstableFixResolvesNothing: the outage goes on, although its first release has been replaced.
func TestUnstableFixResolvesNothing(t *testing.T) {
	s, target := fixture.NewState(t).View(), &skepv1.NotifyTarget{Name: "ops"}
	unstable := func(id string) []*skepv1.Problem {
		return []*skepv1.Problem{{Code: problemcode.ReleaseUnstable, Kind: "service", Names: []string{"shop_web"}, Stack: "shop", DeploymentId: id}}
	}
	plan, now := notify.Plan{Record: notify.NewRecord(target, nil)}, time.Now()
	var got []string
	for _, problems := range [][]*skepv1.Problem{unstable("bug"), unstable("fix"), unstable("fix"), unstable("fix"), nil, nil} {
		now = now.Add(2 * notify.Delay)
		findings := notify.Findings(s, target, problems)
		plan = notify.Decide(notify.View{Record: plan.Record, Since: plan.Since, Findings: findings, NewID: rand.Text}, now)
	}
	for _, message := range plan.Record.GetQueue() {
		for _, item := range message.GetItems() {
			got = append(got, item.GetStatus()+" "+item.GetKeys()[0])
		}
	}
	if strings.Join(got, ", ") != "problem release-unstable/shop/bug, problem release-unstable/shop/fix, resolved release-unstable/shop/fix" {
		t.Errorf("got %q", got)
	}
}

func TestOutageAfterRollback(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(-d)) }
	outage := &skepv1.Problem{
		Code: problemcode.RouteFailing, Kind: "service", Names: []string{"shop_web"}, Severity: skepv1.Severity_SEVERITY_DOWN,
		Text: "it mostly fails", Since: ago(time.Second),
	}
	failed := &skepv1.Problem{
		Code: problemcode.DeploymentFailed, Kind: "swarm", Names: []string{"shop"}, Severity: outage.GetSeverity(), Text: "failed",
		Consequences: []*skepv1.Problem{outage},
	}
	for name, c := range map[string]struct {
		problem  *skepv1.Problem
		state    deployments.State
		age      time.Duration
		isUrgent bool
	}{
		"alone":               {outage, deployments.RolledBack, time.Minute, true},
		"as a consequence":    {failed, deployments.Failed, time.Minute, true},
		"during the rollback": {outage, deployments.Deploying, time.Minute, false},
		"an hour later":       {outage, deployments.RolledBack, time.Hour, false},
	} {
		web := &api.Service{Id: "web", Spec: fixture.ShopService("shop_web", "app:1", 1)}
		s, err := fixture.NewState(t, web).Update(t.Context(), func(tx *store.Tx) error {
			settings := &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "admin.example"}}
			return errors.Join(routes.Settings().Put(tx, rand.Reader, settings), deployments.PutSummary(tx, rand.Reader, &skepv1.DeploymentSummary{
				Stack: "shop", Id: "d1", State: c.state, Revision: 2, RolledBack: []string{"shop_web"}, Started: ago(2 * c.age), Ended: ago(c.age),
			}))
		})
		if err != nil {
			t.Fatal(err)
		}
		target := &skepv1.NotifyTarget{Name: "ops", Deployments: new(true)}
		view := notify.View{Record: notify.NewRecord(target, nil), Findings: notify.Findings(s, target, []*skepv1.Problem{c.problem})}
		view.NewID = rand.Text
		plan := notify.Decide(view, now)
		got := notify.Summary(target, append(plan.Record.GetQueue(), nil)[0])
		if strings.Contains(got, "https://admin.example/skep/v1/ui/deployment?id=d1&name=shop") != c.isUrgent {
			t.Errorf("%s: the message at once is %q", name, got)
		}
		view.Record, view.Since = plan.Record, plan.Since
		if queue := notify.Decide(view, now.Add(2*notify.Delay)).Record.GetQueue(); len(queue) != 1 {
			t.Errorf("%s: the messages are %v", name, queue)
		}
	}
}
