package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level5Commit is the last version whose secrets and configs did not follow their files.
const level5Commit = "ca9e2b2"

func programOfLevel5(t *testing.T) string {
	t.Helper()
	harness.SkipUnlessFull(t)
	return harness.ProgramAt(t, level5Commit)
}

// TestUpgradeFiles upgrades a swarm in which a level 5 version deployed a stack and rotated its secret. Level 6
// features are rejected until all managers support them. Afterwards, the stack follows changes to its files, and a
// manager can change its address.
func TestUpgradeFiles(t *testing.T) {
	old := programOfLevel5(t)
	u := newUpgrade(t, old, 3, 0)
	u.LoadImages(t)
	const compose = `
services:
  web: {image: IMAGE, configs: [{source: site, target: /site}], secrets: [pw], deploy: {update_config: {monitor: 500ms}}}
configs: {site: {file: ./site}}
secrets: {pw: {file: ./pw}}
`
	p := u.NewProject(t, "old", compose)
	p.Write(t, "site", "one ")
	p.Write(t, "pw", "first")
	byOld := func(script string) {
		harness.Run(t, "sh", "-c", `cd "$1" && skep="$0 -H unix://$2" && `+script, old, p.Dir, u.Node(t, "m1").Socket)
	}
	byOld("$skep deploy --name old --resolve-image never --wait && printf rotated | $skep secret rotate old_pw")
	task := p.TaskID(t, "web")
	upgradeNode := func(n string) {
		u.stopFor(n, u.now)()
		u.Refresh(t)
		u.WantReady(t, "m1", n)
	}
	upgradeNode("m1")
	upgradeNode("m2")

	p.Write(t, "site", "two ")
	bound := u.NewProject(t, "bound", "services: {db: {image: IMAGE, ports: ['127.0.0.1:5432:80']}}")
	for one, want := range map[*harness.Project]string{p: "0.7.0", bound: "manager m3 cannot bind a port"} {
		if out, err := one.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("with an old manager: %v\n%s", err, out)
		}
	}
	upgradeNode("m3")
	p.Write(t, "site", "one ")
	harness.Eventually(t, time.Minute, "the swarm has level 6", func() error {
		_, err := p.Skep(t, "", "net", "distance", "10ms")
		return err
	})
	p.Must(t, "", harness.DeployAndWait, "unchanged service old_web", "its rotated value stays")
	if p.TaskID(t, "web") != task {
		t.Error("the upgrade replaced the task")
	}
	p.Write(t, "site", "two ")
	p.Must(t, "", harness.DeployAndWait, "updated config old_site to version 2")
	p.WantFiles(t, "web", "two rotated", "/site", "/run/secrets/pw")
	p.Must(t, "", "rollback old_web")
	p.WantFiles(t, "web", "one rotated", "/site", "/run/secrets/pw")

	u.Renumber(t, "m2")
	u.WantAddresses(t, func(n harness.Node) string { return n.Addr })
}

// TestUpgradeMovedDataRoot moves a data root that a version of level 5 wrote.
func TestUpgradeMovedDataRoot(t *testing.T) { testMovedDataRoot(t, programOfLevel5(t)) }
