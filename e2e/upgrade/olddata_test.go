package upgrade

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const filesStack = `
name: files
services:
  app:
    image: IMAGE
    volumes: ["./config:/config", "./data:/data", "./app.ini:/app.ini"]
    deploy: {update_config: {monitor: 100ms}, placement: {constraints: [node.hostname==m1]}}
`

var hasStandby = regexp.MustCompile(`standby\s+copy\s+on\s+node\s+\w+\s+from`)

// TestUpgradeKeepsDataOfV1 upgrades data of 1.0.0 that no migration can complete: a volume that it has filled with project
// files, and a standby copy without checksums.
func TestUpgradeKeepsDataOfV1(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newSwarm(t, harness.ProgramAt(t, release10), 1, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "swarm", "update", "--dispatcher-heartbeat", "2s")
	const deploy = "skep " + harness.DeployAndWait + " --copy-files"
	project := harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, nil)
	project.Write(t, "compose.yaml", filesStack, "config/app.yml", "first", "app.ini", "private")
	project.Sh(t, withClient(s.old, "git add -A; "+deploy+"; skep exec files_app sh -c 'echo -n kept >/config/state'"))
	tasks := taskIDs(t, s.Swarm, "files_app")

	s.createOn(t, "w1", "db", "data")
	s.ExecInSlots(t, "db", 1, "echo db >/data/mark")
	s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--label-add", "skep.standby=1h", "db")
	harness.Eventually(t, time.Minute, "there is a standby copy", func() error {
		out := s.withOldClient(t, "explain db")
		if !hasStandby.MatchString(out) {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
	// No round begins while a standalone container mounts the volume, so the copy stays as 1.0.0 has written it.
	s.Docker(t, "w1", "create", "--volume", "data:/data", testimage.V1)

	s.upgradeTogether(t)
	out := project.Want(t, deploy+"; skep exec files_app cat /config/app.yml /config/state", "unchanged service files_app")
	if !strings.HasSuffix(out, "firstkept") {
		t.Errorf("the project's volume has lost files:\n%s", out)
	}
	wantSameTasks(t, s.Swarm, tasks, "files_app")

	s.lose(t, "w1")
	s.wantSkep(t, "volume failover db --node-is-off", "the copy is not verified")
	s.wantMarks(t, "db", "m1 db")
}
