package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// level13Commit is the last version without messages of deployments and self-renewal.
const level13Commit = "a75f0fca"

// TestUpgradeToPipelines upgrades a swarm with a user and a stack that the old program has written. The user's file and
// the history stay valid, and both new features wait for the last manager.
func TestUpgradeToPipelines(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level13Commit)
	u := newUpgrade(t, old, 3, 0)
	u.LoadImages(t)
	dir := t.TempDir()
	file, stolen, compose := filepath.Join(dir, "ci"), filepath.Join(dir, "stolen"), filepath.Join(dir, "compose.yaml")
	deploy := func(release int, flags string) string {
		text := fmt.Sprintf("services: {web: {image: %s, command: pause, environment: [R=%d]}}", testimage.V1, release)
		if err := os.WriteFile(compose, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return "deploy --wait --name shop --resolve-image never " + flags + " " + compose
	}
	harness.Run(t, old, append([]string{"-H", "unix://" + u.Node(t, "m1").Socket}, strings.Fields(deploy(1, ""))...)...)
	harness.Run(t, old, "-H", "unix://"+u.Node(t, "m1").Socket, "user", "add", "ci", "--role", "operator", "--stack", "shop", "-o", file)
	as := func(file, command, want string) {
		t.Helper()
		harness.Eventually(t, time.Minute, command, func() error {
			out, _ := harness.Try(t, time.Minute, "sh", "-c", fmt.Sprintf("%s dev exec --name %s m2 %[1]s -H %[3]s %s 2>&1", u.now, u.Name, file, command))
			return harness.Contains(out, want)
		})
	}
	for i, node := range u.ByRole("manager") {
		if u.upgradeNode(node); i == 0 {
			u.lead(node)
			u.wantSkepRefused(node, "user set ci --self-renew", "upgrade")
			as(file, deploy(2, "-m lost"), "the message is not recorded")
		}
	}
	u.wantNewestLevel()
	u.wantSkep("m1", "user set ci --self-renew", "may renew")
	harness.Run(t, "cp", file, stolen)
	as(stolen, "user renew", "is valid until")
	as(stolen, deploy(3, "-m third"), "1/1 running")
	u.lead("m2")
	as(stolen, "rollback shop 1", "1/1 running")
	as(file, "history shop", "third")
	u.wantSkep("m1", "history shop_web", "the first one", "third")

	u.wantSkep("m1", "user renew ci --revoke -o "+filepath.Join(dir, "new"))
	as(filepath.Join(dir, "new"), "whoami", "operator of the stack shop")
	as(stolen, "ls", "withdrawn")
}
