package upgrade

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// level6Commit is the last version without teams.
const level6Commit = "daa6d21"

// policyOfLevel6 is what the commands of TestUpgradePolicy set, as the current version exports it.
const policyOfLevel6 = `version: 1
teams: []
users:
  - name: anna
    role: operator
    stacks: [shop]
  - name: bert
    role: viewer
    stacks: [shop_eu]
allow:
  - devices
admission:
  - rule: no-low-ports
    except: [proxy]
    values:
      - "443"
limits:
  - stack: shop
    cpus: 1.5
    tasks: 3
defaults:
  - options: [read-only]
    stack: shop
trust:
  - images: docker.io/library/*
    unsigned: true
closed-networks:
  - network: shop_net
egress:
  - rule: none
    stack: shop
hosts: []
grants: []
`

// TestUpgradePolicy upgrades a swarm whose users and rules a level 6 version stored. Teams and scoped rules are rejected
// until all managers support them, also while the leader is too old to know them. Afterwards, the export is complete.
func TestUpgradePolicy(t *testing.T) {
	harness.SkipUnlessFull(t)
	old, dir := harness.ProgramAt(t, level6Commit), t.TempDir()
	u := newUpgrade(t, old, 3, 0)
	u.Docker(t, "m1", "network", "create", "-d", "overlay", "shop_net")
	u.Pipe(t, "m1", "x", "secret", "create", "shop_eu_pw", "-")
	byOld := func(command string) string {
		return harness.Run(t, "sh", "-c", `cd "$1" && $0 -H unix://$2 `+command, old, dir, u.Node(t, "m1").Socket)
	}
	for _, command := range []string{
		"user add anna --role operator --stack shop", "user add bert --stack shop_eu", "allow devices",
		"policy set no-low-ports 443 --except proxy", "limit set shop --cpus 1.5 --tasks 3", "defaults set read-only --stack shop",
		"trust add 'docker.io/library/*' --unsigned", "net policy close shop_net", "net policy egress none --stack shop",
		"policy export > rules.txt",
	} {
		byOld(command)
	}
	upgradeNode := func(n string) {
		u.stopFor(n, u.now)()
		u.Refresh(t)
		u.WantReady(t, "m1", n)
	}
	leader := u.wantLeader()
	followers := slices.DeleteFunc(u.ByRole("manager"), func(m string) bool { return m == leader })
	upgradeNode(followers[0])
	for _, command := range []string{
		"user add carl --role operator --team shop -o " + filepath.Join(dir, "carl"), "defaults set no-new-privileges --team shop",
		"allow privileged --dry-run", "net policy egress private --warn", "limit rm shop --dry-run", "team add shop",
	} {
		harness.Eventually(t, 30*time.Second, command+" is rejected", func() error {
			out, err := u.Skep(t, followers[0], strings.Fields(command)...)
			if err == nil {
				t.Fatalf("an old leader accepted skep %s: %s", command, out)
			}
			return harness.Contains(err.Error(), "to Skep 0.8.0 first")
		})
	}
	upgradeNode(followers[1])
	upgradeNode(leader)

	skep := func(args ...string) string {
		t.Helper()
		var out string
		harness.Eventually(t, time.Minute, "skep "+strings.Join(args, " "), func() error {
			var err error
			out, err = u.Skep(t, "m1", args...)
			return err
		})
		return out
	}
	skep("policy", "apply", filepath.Join(dir, "rules.txt"))
	exported := skep("policy", "export", "--all")
	if !strings.HasSuffix(strings.TrimSpace(exported), strings.TrimSpace(policyOfLevel6)) {
		t.Errorf("the export is\n%s", exported)
	}
	file := filepath.Join(dir, "policy.yaml")
	if err := os.WriteFile(file, []byte(exported), 0o600); err != nil {
		t.Fatal(err)
	}
	skep("policy", "plan", "--exit-code", file)
	if out := skep("user", "rm", "bert"); !strings.Contains(out, "Team shop_eu was created") {
		t.Errorf("removing the last user of shop_eu: %s", out)
	}
	skep("team", "add", "shop", "--tasks", "5")
	skep("policy", "set", "no-root", "--team", "shop")
	byOld("policy apply rules.txt")
	if out := skep("team", "show", "shop"); !strings.Contains(out, "anna") || !strings.Contains(out, "no-root for team shop") {
		t.Errorf("after an old client applied an old file:\n%s", out)
	}
}
