package upgrade

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestReturnToPreUpgradeBackup follows "Rolling back to the pre-upgrade state" in docs/operate/backup.md. The volumes of
// a manager and of a worker keep what was written after the upgrade.
func TestReturnToPreUpgradeBackup(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, harness.ProgramAt(t, level15Commit), 3, 1)
	u.LoadImages(t)
	homes := map[string]string{"db": "m2", "files": "w1"}
	for service, node := range homes {
		u.CreateService(t, "m1", service, []string{"--mount", "source=" + service + ",target=/data", "--constraint", "node.hostname==" + node})
		u.Docker(t, "m1", "service", "update", "-d", "--constraint-rm", "node.hostname=="+node, service)
	}
	nodes := []string{"w1", "m3", "m2", "m1"}
	for _, node := range nodes {
		u.upgradeNode(node)
	}
	harness.Eventually(t, time.Minute, "the swarm stores what the old version cannot read", func() error {
		_, err := u.Skep(t, "m1", "env", "set", "shop", "GREETING=hello")
		return err
	})
	for service := range homes {
		u.ExecInTask(t, "m1", service, "sh", "-c", "echo after the upgrade >/data/rows")
	}

	for _, node := range nodes[1:] {
		u.wantSkep(node, "nodes leave --force --yes")
	}
	for _, node := range nodes {
		u.stopFor(node, u.old)()
	}
	u.Refresh(t)
	first := u.Node(t, "m1")
	dir := filepath.Join(first.Dir, "data", "backups")
	made, err := filepath.Glob(filepath.Join(dir, "upgrade-*.backup"))
	if err != nil || len(made) != 1 {
		t.Fatalf("the backups are %q, %v", made, err)
	}
	harness.Run(t, u.old, "-H", "unix://"+first.Socket, "backup", "restore", "-i", filepath.Join(dir, "backup.key"),
		"--advertise-addr", first.Addr, made[0])
	for _, node := range []string{"m2", "m3"} {
		u.Docker(t, node, "swarm", "join", "--token", u.Docker(t, "m1", "swarm", "join-token", "-q", "manager"), first.Addr+":2377")
	}
	u.WantManagers(t, 3, nodes[1:])
	for _, node := range nodes {
		u.WantReady(t, "m1", node)
		u.stopFor(node, u.old)()
		u.WantReady(t, "m1", node)
	}

	for service, node := range homes {
		harness.Eventually(t, time.Minute, service+" runs on its data", func() error {
			out, err := u.Exec(t, node, service, "cat", "/data/rows")
			if err != nil || strings.TrimSpace(out) != "after the upgrade" {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	u.WantProblem(t, "m1", 2*time.Minute)
}
