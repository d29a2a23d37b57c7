package standby

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// TestDamagedStandby changes a file on the standby's disk, first while the source is up, and then while it is down.
func TestDamagedStandby(t *testing.T) {
	harness.SkipUnlessFull(t)
	r := &rig{Swarm: harness.NewSwarm(t, 1, 1), manager: "m1"}
	r.LoadImages(t)
	r.CreateService(t, "m1", "db", strings.Fields("--mount source=db,target=/data --constraint node.role==worker"))
	r.ExecInTask(t, "m1", "db", "sh", "-c", "echo paid >/data/orders")
	r.update(t, "db", "--label-add", "skep.standby=1h", "--constraint-rm", "node.role==worker")
	r.wantStandby(t, "db", time.Time{})
	copies := func() []string {
		paths, _ := filepath.Glob(filepath.Join(r.Node(t, "m1").Dir, "data/volumes/.transfers/*/[01]/db/_data/orders")) // a valid pattern
		return paths
	}
	damage := func() {
		for _, path := range copies() {
			if err := os.WriteFile(path, []byte("Xaid\n"), 0); err != nil {
				t.Fatal(err)
			}
		}
	}

	damage()
	r.WantProblem(t, "m1", 3*time.Minute, "node m1", "a standby copy is damaged")
	if err := harness.Contains(r.DaemonLog(t, "m1"), copies()[0]); err != nil {
		t.Error("the daemon's log does not name the file")
	}
	r.update(t, "db", "--label-add", "skep.standby=5s")
	harness.Eventually(t, time.Minute, "rounds repair the copy", func() error {
		var contents []string
		for _, path := range copies() {
			data, _ := os.ReadFile(path) // a round may be replacing it
			contents = append(contents, string(data))
		}
		if !slices.Equal(contents, []string{"paid\n", "paid\n"}) {
			return fmt.Errorf("the directories have %q", contents)
		}
		return nil
	})
	r.WantProblem(t, "m1", time.Minute)

	r.Dev(t, "kill", "w1", "--containers")
	r.WantProblem(t, "m1", time.Minute, "--node-is-off")
	if err := harness.Contains(r.must(t, "volume failover db --plan"), "2 of 2 files, and 5B of 5B"); err != nil {
		t.Error(err)
	}
	damage()
	out, err := r.Skep(t, "m1", "volume", "failover", "db", "--node-is-off")
	if err == nil || !strings.Contains(out, `"db/orders"`) || !strings.Contains(out, "--accept-damage") {
		t.Fatalf("the failover to a damaged copy: %v\n%s", err, out)
	}
	transfer := new(skepv1.VolumeTransfer)
	err = r.query(t, "volume failover db --node-is-off --accept-damage", transfer)
	if err != nil || !slices.Equal(transfer.GetVerification().GetDamaged(), []string{"db/orders"}) {
		t.Fatalf("the failover returns {%v}: %v", transfer, err)
	}
	if got := r.ExecInTask(t, "m1", "db", "cat", "/data/orders"); strings.TrimSpace(got) != "Xaid" {
		t.Errorf("the volume has %q", got)
	}
}
