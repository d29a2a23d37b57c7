package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestRecoveryFromOldTarget brings back a lost server from a backup target that the previous release has written. The
// recovered swarm is migrated, and its database has its data.
func TestRecoveryFromOldTarget(t *testing.T) {
	harness.SkipUnlessFull(t)
	lost := newSwarm(t, harness.ProgramAt(t, harness.PreviousRelease), 1, 0)
	lost.LoadImages(t)
	target := t.TempDir()
	key := filepath.Join(t.TempDir(), "key")
	lost.withOldClient(t, "volume target add nas "+target+" --swarm -o "+key)
	lost.createOn(t, "m1", "db", "data", "--label", "skep.backup=@yearly")
	lost.ExecInSlots(t, "db", 1, "echo saved >/data/mark")
	lost.withOldClient(t, "volume backup data")
	lost.withOldClient(t, "backup now")
	lost.Dev(t, "kill", "m1", "--containers")

	fresh := newSwarm(t, harness.SkepBinary(t), 1, 0)
	fresh.LoadImages(t)
	fresh.wantSkep(t, "backup restore --from "+target+" -i "+key+" --alone --yes")
	fresh.wantMigrated(t)
	fresh.wantMarks(t, "db", "m1 saved")
}

// TestUpgradeOfRecoveredSwarm upgrades a server that the previous release has recovered, and on which that has then
// built another image of the same name. The next build is deployed.
func TestUpgradeOfRecoveredSwarm(t *testing.T) {
	harness.SkipUnlessFull(t)
	old, dir := harness.ProgramAt(t, harness.PreviousRelease), t.TempDir()
	const (
		compose = `{name: shop, services: {web: {build: app, command: [serve], deploy: {update_config: {monitor: 100ms}}}}}`
		count   = "docker images --format '{{.Repository}}:{{.Tag}}' | grep -cx shop-web:latest"
	)
	// The build of that release has no builder, so it gets the current one.
	builder := t.TempDir()
	harness.Run(t, "ln", "-s", filepath.Join(filepath.Dir(harness.SkepBinary(t)), "skep-buildkit"), builder)
	t.Setenv("PATH", os.Getenv("PATH")+":"+builder)
	lost := newSwarm(t, old, 1, 0)
	lost.LoadImages(t)
	(&harness.Example{Swarm: lost.Swarm, Dir: dir}).Sh(t, withClient(old, fmt.Sprintf(`mkdir app target; echo '%s' >compose.yaml
		printf 'FROM %s\nCOPY version /version\n' >app/Dockerfile; echo v1 >app/version; skep deploy --wait
		skep volume target add nas $PWD/target -o key --all; skep backup now --all`, compose, testimage.V1)))
	lost.Dev(t, "kill", "m1", "--containers")

	s := newSwarm(t, old, 1, 0)
	s.LoadImages(t)
	project := &harness.Example{Swarm: s.Swarm, Dir: dir}
	want := func(script, end string) {
		t.Helper()
		if out := strings.TrimSpace(project.Sh(t, script)); !strings.HasSuffix("\n"+out, "\n"+end) {
			t.Fatalf("the last line is not %q", end)
		}
	}
	want(withClient(old, `skep backup restore --from $PWD/target -i key --alone --yes
		echo v2 >app/version; DOCKER_BUILDKIT=0 docker build -q -t shop-web app; `+count), "2")
	s.upgradeTogether(t)
	want(count, "1")
	want("skep restart shop_web; skep exec shop_web cat /version", "v1") // it has lost its tag, and stays
	want("echo v3 >app/version; skep deploy --wait; skep exec shop_web cat /version", "v3")
	want(count, "1")
}
