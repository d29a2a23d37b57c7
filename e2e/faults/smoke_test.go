package faults

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestSmoke takes examples/shop once through Skep's main job, on three managers and a worker, while a client places
// orders over HTTPS. It is the end-to-end part of `make test`. Each step builds on the ones before it.
func TestSmoke(t *testing.T) {
	s := newShopSwarm(t, harness.NewSwarm(t, 3, 1))
	if out, err := s.Skep(t, shopHome, "volume", "target", "add", "nas", t.TempDir(), "-o", filepath.Join(t.TempDir(), "key")); err != nil {
		t.Fatalf("skep volume target add: %v\n%s", err, out)
	}
	s.edit(t, "compose.yaml", func(text string) string {
		return strings.Replace(text, "        skep.stay:", "        skep.backup: \"0 3 29 2 *\"\n        skep.stay:", 1)
	})
	s.start(t)
	s.settle(t)
	var backedUp []string
	for _, step := range []struct {
		name string
		run  func(*testing.T)
		// A harmless step loses no request.
		harmless bool
	}{
		{"Release", s.releaseWithMigration, true},
		{"Rollback", func(t *testing.T) { s.rollBackTo(t, "1") }, true},
		{"Backup", func(t *testing.T) {
			backedUp = s.client.acknowledged()
			s.mustSkep(t, "volume", "backup", "shop_data")
			s.mustSkep(t, "volume", "test", "shop_data")
		}, true},
		{"LostNodeAndRestore", func(t *testing.T) { s.loseDatabaseAndRestore(t, backedUp) }, false},
	} {
		ok := t.Run(step.name, func(t *testing.T) {
			begin := time.Now()
			step.run(t)
			s.settle(t)
			if _, failed := s.client.since(begin); step.harmless && len(failed) > 0 {
				t.Errorf("%d requests failed, the first at %s: %v", len(failed), failed[0].begin.Format(harness.TimeFormat), failed[0].err)
			}
		})
		if !ok {
			s.logState(t)
			return
		}
	}
}

// loseDatabaseAndRestore loses the database's node for good, and follows "After losing a node" in
// docs/use/volume-backups.md. The restored database must have the given orders.
func (s *shopSwarm) loseDatabaseAndRestore(t *testing.T, orders []string) {
	t.Helper()
	if len(orders) == 0 {
		t.Fatal("the shop had acknowledged no order before the backup")
	}
	s.Dev(t, "kill", shopDBNode, "--containers")
	s.waitUntilDown(t, shopDBNode)
	s.WantProblem(t, shopHome, shopTimeout, "shop_db", shopDBNode)
	s.Docker(t, shopHome, "node", "rm", "--force", shopDBNode)
	s.mustSkep(t, "volume", "restore", "shop_data", "--node", "m2")
	s.settle(t)
	if task := s.WantRunning(t, shopHome, "shop_db", 1, shopTimeout)[0]; task.Node != "m2" {
		t.Errorf("the database runs on %s, want m2", task.Node)
	}
	stored := strings.Fields(s.sql(t, "SELECT item FROM orders"))
	if lost := slices.DeleteFunc(slices.Clone(orders), func(o string) bool { return slices.Contains(stored, o) }); len(lost) > 0 {
		t.Errorf("%d of the %d orders from before the backup are lost, the first is %s", len(lost), len(orders), lost[0])
	}
}
