package upgrade

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUpgradeToReleases deploys a stack of the old program without its secret file, before and after level 18.
func TestUpgradeToReleases(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level15Commit)
	u := newUpgrade(t, old, 3, 0)
	u.LoadImages(t)
	p := u.NewProject(t, "old", `
services:
  web:
    image: IMAGE
    environment: ["GREETING=${GREETING:-none}"]
    secrets: [key]
    deploy: {update_config: {monitor: 500ms}}
secrets: {key: {file: key.txt}}
`)
	p.Write(t, "key.txt", "s3cret")
	harness.Run(t, old, "-H", "unix://"+u.Node(t, "m1").Socket, "deploy", "--name", "old", "--resolve-image", "never", "--wait",
		p.Dir+"/compose.yaml")
	if err := os.Remove(p.Dir + "/key.txt"); err != nil {
		t.Fatal(err)
	}
	before := u.runningTasks("old_web")
	wantOldLevel := func() {
		t.Helper()
		p.Must(t, "", harness.DeployAndWait, "unchanged service old_web")
		for _, command := range []string{"env set old GREETING=hello", "git add old git@forge.invalid:old.git", "allow builds --stack old"} {
			if out, err := p.Skep(t, "", strings.Fields(command)...); err == nil {
				t.Errorf("skep %s is accepted beside an old manager: %s", command, out)
			}
		}
	}
	wantOldLevel()
	u.upgradeNode("m1")
	u.lead("m2")
	wantOldLevel()
	u.lead("m1")
	wantOldLevel()
	u.upgradeNode("m2")
	u.upgradeNode("m3")
	harness.Eventually(t, time.Minute, "the swarm stores variables", func() error {
		_, err := p.Skep(t, "", "env", "set", "old", "GREETING=hello")
		return err
	})
	if now := u.runningTasks("old_web"); !slices.Equal(before, now) {
		t.Errorf("the tasks are %s, and were %s", now, before)
	}
	p.Must(t, "", "allow builds --stack old")
	p.Must(t, "", harness.DeployAndWait, "updated service old_web")
	p.Must(t, "", "exec old_web env", "GREETING=hello")
	p.WantFiles(t, "web", "s3cret", "/run/secrets/key")
	u.wantSameStates()
}
