package releases_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	core "github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/store"
)

// migrate plays a deployment of a version with a migration, after the backup with the same name, or without one if skips.
func (s *shop) migrate(version string, succeeds, skips bool) *skepv1.DeploymentSummary {
	s.Helper()
	run, backup := &skepv1.Deployment{Id: version, Stack: "shop"}, &skepv1.DeploymentBackup{Service: "shop_db", Slot: 1}
	if !skips {
		backup.Snapshot, backup.Time = "before"+version, timestamppb.Now()
	}
	s.write(func(tx *store.Tx) error {
		run.Started = timestamppb.New(tx.Now())
		return core.AddDataChange(tx, rand.Reader, run,
			&skepv1.DataChange{Migrations: []string{"shop_migrate"}, Backups: []*skepv1.DeploymentBackup{backup}, Begun: true})
	})
	s.edit("web", func(spec *api.ServiceSpec) { spec.GetTask().GetContainer().Image = imageOf("web", version) })
	d := &skepv1.DeploymentSummary{Id: version, Stack: "shop", DeploymentId: version}
	state, failing := core.Failed, "web"
	if succeeds {
		state, failing = core.Deployed, ""
	}
	s.settle(failing)
	s.write(func(tx *store.Tx) error {
		d.Revision = history.OfStack(tx.Snapshot(), "shop")[0].Number
		core.End(tx, d, state, "", nil)
		return errors.Join(core.AcceptData(tx, rand.Reader, d, run), core.PutSummary(tx, rand.Reader, d))
	})
	return d
}

func (s *shop) runbookOf(d *skepv1.DeploymentSummary) string {
	return core.RunbookText(rollback.RunbookOf(s.state.View(), d, time.Now()))
}

// returnTo rolls the stack back, and returns the runbook in the response.
func (s *shop) returnTo(revision uint64) string {
	s.Helper()
	resp, err := releases.NewHistory(s.ops).ReturnStackTo(s.ctx, &skepv1.ReturnStackToRequest{Stack: "shop", Number: revision})
	s.check(err)
	s.settle()
	return core.RunbookText(resp.GetDetails().GetRunbook())
}

func (s *shop) transfer(t *skepv1.VolumeTransfer) {
	t.Slots = []*skepv1.Slot{{Service: "shop_db", Slot: 1}}
	s.write(func(tx *store.Tx) error { return core.NoteRestore(tx, rand.Reader, t) })
}

// wantParts checks that a text has some parts in this order, or that it is empty.
func (s *shop) wantParts(text string, parts ...string) {
	s.Helper()
	rest, ok := text, len(parts) > 0 || text == ""
	for i := 0; ok && i < len(parts); i++ {
		_, rest, ok = strings.Cut(rest, parts[i])
	}
	if !ok {
		s.Errorf("want %q in:\n%s", parts, text)
	}
}

func TestRunbookPrecedesTheFirstAttempt(t *testing.T) {
	s := newShop(t)
	steps := []string{"skep scale shop_web=0 shop_worker=0\n", "skep volume restore shop_db --backup before2\n", "skep rollback shop 1"}
	s.wantParts(s.runbookOf(s.migrate("2", false, false)), append([]string{"before2 of shop_db (", "old)", "are lost"}, steps...)...)
	s.wantParts(s.returnTo(0), steps...)
	second := s.migrate("3", false, false)
	s.wantParts(s.runbookOf(second), append([]string{"If the damage began with deployment 3", "--backup before3`"}, steps...)...)

	s.transfer(&skepv1.VolumeTransfer{Id: "t", Backup: &skepv1.BackupLocator{Snapshot: "before3", Time: timestamppb.Now()}})
	s.wantParts(s.runbookOf(second))
	s.transfer(&skepv1.VolumeTransfer{Id: "u", Reverts: "t"})
	s.wantParts(s.runbookOf(second), steps...)

	s.migrate("4", true, false)
	s.wantParts(s.runbookOf(second))
	s.wantParts(s.runbookOf(s.migrate("5", false, false)), "shop_db --backup before5\n")
}

func TestRunbookAfterASuccess(t *testing.T) {
	s := newShop(t)
	s.migrate("2", true, false)
	d := s.migrate("3", true, false)
	s.wantParts(s.runbookOf(d))
	d.Regression = new(skepv1.Regression)
	s.wantParts(s.runbookOf(d), "--backup before3\n", "skep rollback shop 2")
	s.wantParts(s.returnTo(2), "--backup before3\n", "skep rollback shop 2")
	s.wantParts(s.returnTo(1), "--backup before2\n", "skep rollback shop 1")
	s.wantParts(s.returnTo(3))
}

func TestRunbookAfterASkippedBackup(t *testing.T) {
	s := newShop(t)
	s.wantParts(s.runbookOf(s.migrate("2", false, true)))
	s.wantParts(s.runbookOf(s.migrate("3", false, false)), "An earlier migration has no such backup", "--backup before3\n")
}

func TestKeptSnapshots(t *testing.T) {
	s := newShop(t)
	for i, succeeds := range []bool{true, false, false, true, true, true, true} {
		s.migrate(string(rune('2'+i)), succeeds, false)
	}
	for days, want := range map[int]string{6: "before3 before6 before7 before8", 8: ""} {
		if got := strings.Join(core.KeptSnapshots(s.state.View(), "shop", time.Now().AddDate(0, 0, days)), " "); got != want {
			t.Errorf("after %d days: got %q, want %q", days, got, want)
		}
	}
}

func TestRunbookAfterTheFixOfAnUnstableRelease(t *testing.T) {
	s := newShop(t)
	d := s.migrate("2", true, false)
	d.Regression = &skepv1.Regression{Services: []string{"shop_web"}, LastAt: d.GetEnded()}
	s.write(func(tx *store.Tx) error { return core.PutSummary(tx, rand.Reader, d) })
	s.wantParts(s.runbookOf(s.migrate("3", false, false)), "--backup before3", "--backup before2", "skep rollback shop 1")
}

func TestUnstableReleaseKeepsLaterOnes(t *testing.T) {
	s := newShop(t)
	d := s.migrate("2", true, false)
	d.Regression = &skepv1.Regression{Services: []string{"shop_web"}}
	s.wantParts(rollback.AdviseAfterRegression(s.state.View(), d).Command(), "skep rollback shop 1")
	s.write(func(tx *store.Tx) error {
		return core.PutSummary(tx, rand.Reader, &skepv1.DeploymentSummary{Id: "later", Stack: "shop", Revision: d.GetRevision() + 1})
	})
	s.wantParts(rollback.AdviseAfterRegression(s.state.View(), d).Command(), "skep rollback shop_web 1")
}

func TestRunbookSkipsEarlierIncidents(t *testing.T) {
	s := newShop(t)
	s.migrate("2", true, false)
	s.returnTo(1)
	s.migrate("3", false, false)
	s.returnTo(1)
	d := s.migrate("4", false, false)
	s.wantParts(s.runbookOf(d), "before deployment 3 is in backup before3", "--backup before4`", "--backup before2`", "--backup before3\n")

	s.wantParts(s.runbookOf(d), "skep rm --service shop_migrate\n") // which still runs
	_, err := s.ops.RemoveService(s.ctx, &api.RemoveServiceRequest{ServiceId: s.service("migrate").GetId()})
	s.check(err)
	for _, name := range []string{"web", "worker"} {
		s.edit(name, func(spec *api.ServiceSpec) { spec.GetReplicated().Replicas = 0 })
	}
	s.transfer(&skepv1.VolumeTransfer{Id: "t", Backup: &skepv1.BackupLocator{Snapshot: "before3", Time: timestamppb.Now()}})
	s.wantParts(s.runbookOf(d), "has been restored", "skep rollback shop ")
}

// The restored data has the earlier password, so the last step must bring that back as the other advice does.
func TestRunbookReturnsValues(t *testing.T) {
	s := newShop(t)
	s.check(s.play("web=2"))
	run := &skepv1.Deployment{Id: "bad", Stack: "shop"}
	backup := &skepv1.DeploymentBackup{Service: "shop_db", Slot: 1, Snapshot: "before", Time: timestamppb.Now()}
	s.write(func(tx *store.Tx) error {
		run.Started = timestamppb.New(tx.Now())
		return core.AddDataChange(tx, rand.Reader, run,
			&skepv1.DataChange{Migrations: []string{"shop_migrate"}, Backups: []*skepv1.DeploymentBackup{backup}, Begun: true})
	})
	s.deploy([]string{"PW=b", "migrate=2", "!migrate"})
	d := &skepv1.DeploymentSummary{Id: "bad", Stack: "shop", DeploymentId: "bad"}
	s.write(func(tx *store.Tx) error {
		core.End(tx, d, core.Failed, "", nil)
		return core.PutSummary(tx, rand.Reader, d)
	})
	const command = "skep rollback shop 2 --secrets"
	s.wantParts(s.advice(), command)
	s.wantParts(s.runbookOf(d), "skep volume restore", command)
	s.check(s.play("scale 0"))
	s.wantParts(s.runbookOf(d), "skep volume restore", command)
}
