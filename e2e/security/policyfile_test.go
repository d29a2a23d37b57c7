package security

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const shopPolicy = `
teams:
  - name: shop
    stacks: [shop, tools]
    budget: {memory: 3g, tasks: 10, ports: 1, volumes: 1}
    nodes: [node.hostname==m2]
    task-limits: {memory: 256m, pids: 300}
users:
  - {name: anna, role: operator, teams: [shop]}
  - {name: audit, role: auditor}
admission:
  - {rule: limits-required, values: [memory], team: shop}
  - {rule: restricted-labels, values: [traefik.**], team: shop}
defaults:
  - {options: [no-new-privileges], team: shop}
egress:
  - {rule: none, team: shop}
hosts:
  - {host: shop.localhost, team: shop}
`

// TestPolicyFile sets up a team from a file, and has its operator run examples/shop through a release, a rollback and
// the loss of the leader.
func TestPolicyFile(t *testing.T) {
	t.Parallel()
	s, dir := harness.NewSwarm(t, 3, 0), t.TempDir()
	s.LoadImages(t)
	lan, compose := s.NewExternalHost(t), copyShop(t, s, "m2")
	admin := func(args ...string) string {
		t.Helper()
		out, err := s.Skep(t, "m2", args...)
		if err != nil {
			t.Fatalf("skep %v: %v", args, err)
		}
		return out
	}
	// as runs a command on a host of the LAN, and checks that its output or error has a text.
	as := func(user string, fails bool, want string, command ...string) string {
		t.Helper()
		out, err := harness.Try(t, 5*time.Minute, "nsenter",
			append([]string{"--net=" + lan.NetNS, "env", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=" + user}, command...)...)
		if (err != nil) != fails || !strings.Contains(out, want) {
			t.Fatalf("%s: %v: %s, %v; want %q", user, command, out, err, want)
		}
		return out
	}
	skep, file := harness.SkepBinary(t), filepath.Join(dir, "policy.yaml")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(strings.Replace(shopPolicy, "nodes:", "node:", 1))
	if _, err := s.Skep(t, "m2", "policy", "apply", file); err == nil ||
		!strings.Contains(err.Error(), `policy.yaml:6: there is no key "node"`) {
		t.Errorf("a misspelt key: %v", err)
	}
	write(shopPolicy)
	admin("policy", "apply", file)
	for _, user := range []string{"anna", "audit"} {
		admin("user", "renew", user, "-o", filepath.Join(dir, user))
		harness.Run(t, "docker", "--config", dir, "context", "import", user, filepath.Join(dir, user))
	}

	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		as("anna", false, "", "sh", "-c", "echo pw | docker secret create "+secret+" -")
	}
	deploy := []string{skep, "deploy", "--wait", "--resolve-image", "never", compose}
	as("anna", false, "", deploy...)
	wantPublished(t, s, lan, "/health")
	sql := func(statement, want string) {
		t.Helper()
		as("anna", false, want, skep, "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-qAtc", statement)
	}
	sql("CREATE TABLE kept AS SELECT 4711 AS n", "")
	as("anna", false, "NoNewPrivs:\t1", skep, "exec", "shop_db", "cat", "/proc/self/status")
	as("anna", false, "unchanged service shop_db", deploy...)

	// The team's settings hold for all its stacks, and under another leader.
	leader, err := s.Leader(t, "m2")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "start", leader)
	s.DockerAfterElection(t, "m2", "node", "update", "--label-add", "elected=", "m3")
	create := func(flags ...string) []string {
		return append(append([]string{"docker", "service", "create", "--quiet", "--name", "tools_agent"}, flags...), testimage.V1)
	}
	as("anna", true, "the limit of team shop refuses it", create("--publish", "8081:80")...)
	as("anna", true, "rule restricted-labels of team shop refuses", create("--label", "traefik.enable=true")...)
	as("anna", false, "", create("--mode", "global")...)
	for _, service := range []string{"tools_agent", "shop_web", "shop_db"} {
		tasks, err := s.Tasks(t, "m2", service)
		if err != nil || len(tasks) == 0 || slices.ContainsFunc(tasks, func(task harness.Task) bool { return task.Node != "m2" }) {
			t.Errorf("the tasks of %s must be on m2: %v, %v", service, tasks, err)
		}
	}
	connect := []string{skep, "exec", "tools_agent", "testapp", "get", "http://" + s.Node(t, "m1").Addr + ":8080/health"}
	admin("net", "policy", "egress", "set", "private", "--team", "shop", "--warn") // a trial lifts nothing
	as("anna", true, "", connect...)
	admin("net", "policy", "egress", "rm", "--team", "shop")
	harness.Eventually(t, 30*time.Second, "egress is allowed", func() error {
		_, err := s.Skep(t, "m2", connect[1:]...)
		return err
	})
	as("anna", false, "", append([]string{"env", "RELEASE=2"}, deploy...)...)
	as("anna", false, "", skep, "rollback", "shop")
	wantPublished(t, s, lan, "/health")
	sql("SELECT n FROM kept", "4711")
	as("anna", false, "ports 1/1, volumes 1/1", skep, "team", "show", "shop")
	admin("policy", "set", "no-root", "--team", "shop", "--warn")
	as("anna", false, "tools_agent: rule no-root for team shop", skep, "team", "show", "shop")
	as("anna", false, "shop_web:8000: 2 of 2 tasks ready", skep, "explain", "https://shop.localhost")
	as("anna", true, "needs the role", skep, "policy", "export", "--all")
	harness.Eventually(t, time.Minute, "nothing is wrong", func() error {
		_, err := s.Skep(t, "m2", "status")
		return err
	})

	// A plan names what would violate a change. The export is the same in a new swarm.
	write(strings.Replace(shopPolicy, "==m2", "==m3", 1))
	if out := admin("policy", "plan", file); !strings.Contains(out, "shop_db: it runs on node m2, which team shop may not use") {
		t.Errorf("the plan: %s", out)
	}
	exported := as("audit", false, "node.hostname==m2", skep, "policy", "export", "--all")
	write(exported)
	as("audit", false, "No changes", skep, "policy", "plan", "--exit-code", file)
	as("audit", true, "needs the role admin", skep, "policy", "apply", file)
	as("audit", false, "add teams: shop", skep, "audit", "ls", "--all")
	other := harness.NewSwarm(t, 1, 0)
	if _, err := other.Skep(t, "m1", "policy", "apply", file); err != nil {
		t.Fatal(err)
	}
	if again, err := other.Skep(t, "m1", "policy", "export", "--all"); err != nil || again != exported {
		t.Errorf("exported\n%s\nand from a new swarm\n%s\n%v", exported, again, err)
	}
}

// TestRuleCommands runs the verbs and flags that all rule commands share, and checks their effect on the one policy.
func TestRuleCommands(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	skep := func(command string) string {
		t.Helper()
		out, err := s.Skep(t, "m1", strings.Fields(command)...)
		if err != nil {
			t.Fatalf("skep %s: %v", command, err)
		}
		return out
	}
	skep("team add shop")
	empty := skep("policy export --all")
	for _, c := range []struct{ family, set, rm, exported string }{
		{"policy", "set max-replicas 3", "rm max-replicas", "rule: max-replicas"},
		{"limit", "set --volumes 3", "rm", "volumes: 3"},
		{"defaults", "set read-only", "rm read-only", "options: [read-only]"},
		{"trust", "add registry.example/* --unsigned", "rm registry.example/*", "images: registry.example/*"},
		{"net policy egress", "set none", "rm", "rule: none"},
		{"net policy", "close", "open", "closed-networks:\n"},
		{"allow", "set devices", "rm devices", "rule: no-devices"},
	} {
		for _, scope := range []string{" --team shop", " --stack shop", " --team shop --warn"} {
			set, rm := c.family+" "+c.set+scope, c.family+" "+c.rm+strings.TrimSuffix(scope, " --warn")
			warn := strings.HasSuffix(scope, "--warn")
			switch {
			case c.family == "allow" && warn:
				continue
			case c.family == "policy" && scope == " --stack shop": // stacks are part of the swarm's setting
				rm = "policy " + c.rm
			}
			if skep(set + " --dry-run"); skep("policy export --all") != empty {
				t.Errorf("%s --dry-run changed the policy", set)
			}
			skep(set)
			skep(rm + " --dry-run")
			if got := skep("policy export --all"); !strings.Contains(got, c.exported) || strings.Contains(got, "warn: true") != warn {
				t.Errorf("after %s:\n%s", set, got)
			}
			if got := skep(c.family + " ls"); !strings.Contains(got, "shop") || warn && !strings.Contains(got, "warn") {
				t.Errorf("after %s, ls prints:\n%s", set, got)
			}
			if skep(rm); skep("policy export --all") != empty {
				t.Fatalf("%s left something", rm)
			}
		}
		if _, err := s.Skep(t, "m1", strings.Fields(c.family+" "+c.set+" --team shpo")...); err == nil ||
			!strings.Contains(err.Error(), "team shpo") {
			t.Errorf("%s for an unknown team: %v", c.family, err)
		}
	}
}
