package upgrade

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestReturnToPreUpgradeBackup follows "Rolling back to the pre-upgrade state" in docs/operate/backup.md. The volumes of
// a manager and of a worker keep what was written after the upgrade.
func TestReturnToPreUpgradeBackup(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, harness.PreviousRelease), 3, 1)
	s.LoadImages(t)
	homes := map[string]string{"db": "m2", "files": "w1"}
	for service, node := range homes {
		s.CreateService(t, "m1", service, []string{"--mount", "source=" + service + ",target=/data", "--constraint", "node.hostname==" + node})
		s.Docker(t, "m1", "service", "update", "-d", "--no-resolve-image", "--constraint-rm", "node.hostname=="+node, service)
	}
	nodes := []string{"m3", "m2", "m1", "w1"}
	managers := nodes[:3]
	for _, node := range nodes {
		s.restartWith(t, harness.SkepBinary(t), node)
		s.WantManagers(t, 3, managers)
		s.WantReady(t, "m1", node)
	}
	s.wantMigrated(t)
	for service := range homes {
		s.ExecInTask(t, "m1", service, "sh", "-c", "echo after the upgrade >/data/rows")
	}

	for _, node := range managers {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, node).Socket, "nodes", "leave", "--force", "--yes")
	}
	s.restartWith(t, s.old, nodes...)
	first := s.Node(t, "m1")
	dir := filepath.Join(first.Dir, "data", "backups")
	made, err := filepath.Glob(filepath.Join(dir, "upgrade-*.backup"))
	if err != nil || len(made) == 0 {
		t.Fatalf("the backups are %q, %v", made, err)
	}
	newest := made[len(made)-1]
	s.withOldClient(t, "backup restore -i "+filepath.Join(dir, "backup.key")+" --advertise-addr "+first.Addr+" "+newest)
	token := s.Docker(t, "m1", "swarm", "join-token", "-q", "manager")
	for _, node := range []string{"m2", "m3"} {
		s.Docker(t, node, "swarm", "join", "--token", token, first.Addr+":2377")
	}
	s.WantManagers(t, 3, managers)

	for service, node := range homes {
		s.WantReady(t, "m1", node)
		s.WantRunning(t, "m1", service, 1, 2*time.Minute)
		harness.Eventually(t, time.Minute, service+" runs on its data", func() error {
			out, err := s.Exec(t, node, service, "cat", "/data/rows")
			if err != nil || out != "after the upgrade" {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	harness.Eventually(t, 2*time.Minute, "the old version finds no problem", func() error {
		_, err := harness.Try(t, time.Minute, s.old, "-H", "unix://"+first.Socket, "status", "--check")
		return err
	})
}
