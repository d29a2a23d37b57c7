package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeBackup starts a daemon as a new version and restores the automatic pre-upgrade backup. Then it checks
// that the swarm keeps working if no backup can be written.
func TestUpgradeBackup(t *testing.T) {
	t.Parallel()
	d, port := harness.NewDaemon(t), harness.FreePort(t)
	args := []string{"--listen-addr", port, "--advertise-addr", port}
	backups := filepath.Join(d.DataRoot(), "backups")
	d.Start(t, args...)
	d.Docker(t, "swarm", "init")
	file := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(file, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	d.Docker(t, "config", "create", "before", file)
	upgrade := func() {
		d.Stop(t, syscall.SIGTERM)
		if err := os.WriteFile(filepath.Join(d.DataRoot(), "version"), []byte("1.3.0-dev+other\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		d.Start(t, args...)
	}
	upgrade()
	made, err := filepath.Glob(filepath.Join(backups, "upgrade-*.backup"))
	if err != nil || len(made) != 1 {
		t.Fatalf("there are the backups %q, %v", made, err)
	}
	d.Docker(t, "config", "rm", "before")
	d.Docker(t, "swarm", "leave", "--force")
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "backup", "restore", "-i", filepath.Join(backups, "backup.key"), made[0])
	if out := d.Docker(t, "config", "ls", "--format", "{{.Name}}"); out != "before" {
		t.Errorf("the restored swarm has the configs %q", out)
	}
	if err := os.Rename(backups, backups+".moved"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(backups, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	upgrade()
	harness.Eventually(t, 20*time.Second, "skep status reports that there is no backup", func() error {
		return harness.Contains(harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "status"),
			"this node could not back up the swarm: ")
	})
	if out := d.Docker(t, "config", "ls", "--format", "{{.Name}}"); !strings.Contains(out, "before") {
		t.Errorf("without a backup the swarm has the configs %q", out)
	}
}
