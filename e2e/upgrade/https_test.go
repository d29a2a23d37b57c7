package upgrade

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level7Commit is the last version without the HTTPS router.
const level7Commit = "51a83ed"

// TestUpgradeToRouter upgrades the managers of a swarm that a level 7 version wrote, with a team and a closed network.
// HTTPS is refused until all of them support it. Then the routers reach a task that has kept running on a worker with the
// old version, and the old policy file still applies.
func TestUpgradeToRouter(t *testing.T) {
	harness.SkipUnlessFull(t)
	old, dir := harness.ProgramAt(t, level7Commit), t.TempDir()
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	byOld := func(command string) string {
		return harness.Run(t, "sh", "-c", `cd "$1" && $0 -H unix://$2 `+command, old, dir, u.Node(t, "m1").Socket)
	}
	byOld("team add shop")
	u.Docker(t, "m1", "network", "create", "-d", "overlay", "--label", "skep.closed=true", "shop_net")
	byOld("policy export --all > policy.yaml")
	u.CreateService(t, "m1", "shop_web", []string{"--quiet", "--network", "shop_net", "--constraint", "node.hostname==w1"}, "serve")
	task := u.WantRunning(t, "m1", "shop_web", 1, time.Minute)[0].ID
	upgradeNode := func(n string) {
		u.stopFor(n, u.now)()
		u.Refresh(t)
		u.WantReady(t, "m1", n)
	}
	eventually := func(node, want string, fails bool, args ...string) {
		t.Helper()
		harness.Eventually(t, time.Minute, "skep "+strings.Join(args, " "), func() error {
			out, err := u.Skep(t, node, args...)
			if fails && err == nil {
				t.Fatalf("skep %v was accepted: %s", args, out)
			} else if !fails && err != nil {
				return err
			}
			return harness.Contains(out, want)
		})
	}
	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	upgradeNode(followers[0])
	eventually(followers[0], "upgrade", true, "https", "enable")
	eventually(followers[0], "upgrade", true, "https", "grant", "shop.test", "--team", "shop")
	upgradeNode(followers[1])
	upgradeNode(leader)
	eventually("m1", "1 change applied", false, "https", "grant", "shop.test", "--team", "shop")
	roots := u.EnableHTTPS(t, "m1")
	u.Docker(t, "m1", "service", "update", "--quiet", "--label-add", "skep.https=shop.test", "shop_web")
	byOld("policy apply policy.yaml") // leaves the grant alone
	eventually("m1", "there is no router on node w1", false, "explain", "https://shop.test")
	lan := u.NewExternalHost(t)
	wantServed := func(node string) {
		t.Helper()
		client := &http.Client{Timeout: 5 * time.Second, Transport: harness.RouterTransport(lan.NetNS, roots, func() string { return u.Node(t, node).Addr })}
		defer client.CloseIdleConnections()
		harness.Eventually(t, time.Minute, node+" serves the route", func() error {
			resp, err := client.Get("https://shop.test/")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return harness.Contains(resp.Status, "200")
		})
	}
	wantServed("m2")
	upgradeNode("w1")
	wantServed("w1")
	u.WantProblem(t, "m1", time.Minute)
	if now := u.WantRunning(t, "m1", "shop_web", 1, time.Minute)[0].ID; now != task {
		t.Errorf("task %s was replaced by %s", task, now)
	}
	exported, err := u.Skep(t, "m1", "policy", "export", "--all")
	before, _ := os.ReadFile(filepath.Join(dir, "policy.yaml"))
	if want := string(before) + "hosts:\n  - host: shop.test\n    team: shop\ngrants: []"; err != nil || strings.TrimSpace(exported) != want {
		t.Errorf("the export is\n%s\nwant\n%s\n%v", exported, want, err)
	}
}
