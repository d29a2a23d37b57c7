package upgrade

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level15Commit is the last version that neither copied the files of projects nor kept records of bind mounts.
const level15Commit = "a6cec995"

// TestUpgradeToProjects upgrades a swarm in which the old program has deployed relative bind mounts that the nodes have.
// At each step, deploying the unchanged file changes nothing. Directories are created only once all nodes are upgraded.
// Single sign-on needs only the managers, and a standby copy its two nodes too.
func TestUpgradeToProjects(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Setenv("NO_PROXY", "*") // the managers contact an identity provider
	old := harness.ProgramAt(t, level15Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	p := u.NewProject(t, "old", `
services:
  db:
    image: IMAGE
    container_name: database
    volumes: ["./data:/data", "./site.conf:/site.conf:ro", "rows:/rows"]
    deploy: {labels: {skep.stay: "true"}, update_config: {monitor: 500ms}}
  worker:
    image: IMAGE
    volumes: ["./data:/uploads"]
    depends_on: [db]
    deploy: {labels: {skep.stay: "true"}, update_config: {monitor: 500ms}}
volumes: {rows: {}}
`)
	if err := os.Mkdir(p.Dir+"/data", 0o700); err != nil {
		t.Fatal(err)
	}
	p.Write(t, "site.conf", "site ")
	p.Write(t, "data/file", "file ")
	harness.Run(t, old, "-H", "unix://"+u.Node(t, "m1").Socket, "deploy", "--name", "old", "--resolve-image", "never", "--wait",
		p.Dir+"/compose.yaml")
	u.ExecInTask(t, "m1", "old_db", "sh", "-c", "echo row >/rows/file")
	state := func() []string {
		return append(u.runningTasks("old_db", "old_worker"), u.Docker(t, "m1", "service", "inspect", "-f", "{{json .Spec}}", "old_db", "old_worker"))
	}
	before, dir := state(), t.TempDir()+"/created"
	wantUnchanged := func() {
		t.Helper()
		p.Must(t, "", harness.DeployAndWait, "unchanged service old_db", "unchanged service old_worker")
		if now := state(); !slices.Equal(before, now) {
			t.Errorf("the tasks and specs are\n%s\nbefore\n%s", now, before)
		}
		p.WantFiles(t, "db", "site file row\n", "/site.conf", "/data/file", "/rows/file")
	}
	wantUnchanged()
	signIn := newSignInUpgrade(t, u, old)
	standby := newStandbyUpgrade(t, u)
	u.upgradeNode("m1")
	standby.wantRefused(t)
	u.lead("m2")
	signIn.wantRefused()
	wantUnchanged()
	u.upgradeNode("m2")
	u.upgradeNode("m3")
	wantUnchanged()
	signIn.wantWorking(t)

	fresh := u.NewProject(t, "new", "services: {app: {image: IMAGE, volumes: ['"+dir+":/data'], deploy: {update_config: {monitor: 500ms}}}}")
	wantOutput := func(command, text string) {
		t.Helper()
		harness.Eventually(t, time.Minute, "skep "+command+" prints "+text, func() error {
			out, _ := fresh.Skep(t, "", strings.Fields(command)...) // the output decides
			return harness.Contains(out, text)
		})
	}
	wantOutput("deploy --resolve-image never --copy-files --plan", "did not answer may have it (w1)")
	standby.wantWaiting(t)
	u.upgradeNode("w1")
	// The old scheduler has spread the two services.
	home := u.WantRunning(t, "m1", "old_db", 1, time.Minute)[0].Node
	wantOutput("status", "`skep volume assign old_worker.1 "+home+"`")
	wantUnchanged()
	p.Must(t, "", "volume assign old_worker.1 "+home)
	fresh.Must(t, "", harness.DeployAndWait+" --copy-files", dir)
	if node := u.WantRunning(t, "m1", "old_worker", 1, time.Minute)[0].Node; node != home {
		t.Errorf("the worker runs on %s, not on %s", node, home)
	}
	u.wantSameStates()
	standby.wantFailover(t)
}
