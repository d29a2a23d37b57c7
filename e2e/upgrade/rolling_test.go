package upgrade

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// webReplicas is the number of replicas of the service that is updated during the upgrade.
const webReplicas = 4

// upgrade is a swarm under load that moves from one version to another.
type upgrade struct {
	*harness.Swarm

	t *testing.T
	// old and now are the programs of the two versions.
	old, now string
	clients  *harness.Traffic
	changes  int
	// steady has, by node, the containers that must keep running.
	steady map[string]string
	// downtimes has, by node, when the old version's daemon, which serves DNS itself, was down. moved has when the node
	// changed its version.
	downtimes map[string][]downtime
	moved     map[string][]move
	// downgrades has the periods in which an old daemon started in place of a new one.
	downgrades []downtime
	// slow has the nodes whose daemon was down for longer than oldTimeout.
	slow map[string]bool
	// counted is when requests by name began to count.
	counted time.Time
}

// newUpgrade starts a swarm of the program old.
func newUpgrade(t *testing.T, old string, managers, workers int, more ...string) *upgrade {
	t.Helper()
	return &upgrade{
		Swarm: harness.NewSwarmOf(t, old, managers, workers, more...), t: t, old: old, now: harness.SkepBinary(t), steady: map[string]string{},
		downtimes: map[string][]downtime{}, moved: map[string][]move{}, slow: map[string]bool{}, clients: harness.NewTraffic("", nil, 0),
	}
}

// TestUpgrade upgrades three managers and two workers from old versions node by node, while clients send requests
// and services are updated. No request may be lost, and no container may stop unexpectedly.
func TestUpgrade(t *testing.T) {
	harness.SkipUnlessFull(t)
	for _, commit := range []string{oldCommit, level4Commit, level11Commit} {
		t.Run(commit, func(t *testing.T) { upgradeFrom(t, commit) })
	}
}

func upgradeFrom(t *testing.T, commit string) {
	installed := filepath.Join(t.TempDir(), "old")
	harness.Run(t, "cp", "-r", filepath.Dir(harness.ProgramAt(t, commit)), installed)
	old := filepath.Join(installed, "skep")
	u := newUpgrade(t, old, 3, 2)
	u.LoadImages(t)
	u.create()
	u.clients = harness.NewTraffic(u.NewExternalHost(t).NetNS, u.Nodes, 8080)
	u.clients.Start(4)
	u.during("work with the old version")
	u.work()
	leader, w := u.wantLeader(), u.ByRole("worker")
	m := slices.DeleteFunc(u.ByRole("manager"), func(n string) bool { return n == leader })
	for _, n := range []string{m[0], w[0], leader, w[1]} {
		u.replace(n, u.now)
		u.work()
	}
	// Two managers are new and one is old: each version leads once.
	u.lead(m[0])
	u.work()
	u.lead(m[1])
	u.work()
	u.replace(m[1], u.now)
	u.work()
	// Downgrade all nodes, then upgrade them again. A version that knows feature levels refuses to run at a newer one.
	programs := []string{u.old, u.now}
	if commit != oldCommit {
		programs = nil
	}
	for _, program := range programs {
		for _, n := range []string{w[0], m[0], w[1], leader, m[1]} {
			u.replace(n, program)
			if n != w[1] {
				u.work()
			}
		}
	}
	u.during("look at old containers")
	if err := os.RemoveAll(installed); err != nil { // packages put programs elsewhere
		t.Error(err)
	}
	u.wantOldContainers()
	u.clients.Stop()
	u.report()
	u.wantNoDamage()
}

// create creates one object of each kind with the old version.
func (u *upgrade) create() {
	t, m := u.t, u.ByRole("manager")[0]
	u.Docker(t, m, "network", "create", "-d", "overlay", "--attachable", "back")
	u.Docker(t, m, "network", "create", "-d", "overlay", "--opt", "encrypted", "sealed")
	u.Pipe(t, m, "a secret", "secret", "create", "word", "-")
	u.Pipe(t, m, "a config", "config", "create", "settings", "-")
	service := func(name string, args ...string) {
		u.Docker(t, m, append([]string{"service", "create", "-d", "--name", name}, args...)...)
	}
	service("web", "--replicas", fmt.Sprint(webReplicas), "--network", "back", "--publish", "8080:80", "--secret", "word",
		"--config", "source=settings,target=/settings", "--update-order", "start-first", "--update-monitor", "200ms",
		testimage.V1, "serve", ":80")
	service("vault", "--mode", "global", "--network", "sealed", "--secret", "word", "--mount", "type=volume,source=kept,target=/kept",
		testimage.V1, "serve", ":80")
	service("talk", "--replicas", "3", testimage.V1, "log")
	service("once", "--mode", "replicated-job", "--replicas", "2", testimage.V1, "exit", "0")
	u.WantRunning(t, m, "web", webReplicas, time.Minute)
	u.WantRunning(t, m, "vault", len(u.Nodes), time.Minute)
	u.WantRunning(t, m, "talk", 3, time.Minute)
	// They send requests until they are stopped, and then report the failures.
	service("ask-web", "--mode", "global", "--network", "back", "--restart-condition", "none", testimage.V1, "load", "http://web/", "1h", "20")
	service("ask-vault", "--mode", "global", "--network", "sealed", "--restart-condition", "none", testimage.V1, "load",
		"http://vault/", "1h", "20")
	u.WantRunning(t, m, "ask-web", len(u.Nodes), time.Minute)
	u.WantRunning(t, m, "ask-vault", len(u.Nodes), time.Minute)
	u.wantSettled()
	for _, n := range u.Nodes {
		u.Docker(t, n.Name, "run", "-d", "--name", "plain", "--restart", "always", "-v", "own:/own", "-p", "9000:80",
			testimage.V1, "serve", ":80")
		u.Docker(t, n.Name, "exec", "plain", "sh", "-c", "echo from the old version > /own/file")
		u.steady[n.Name] = u.untouched(n.Name)
	}
}

// work runs routine operations through every manager, and checks that all have the same state.
func (u *upgrade) work() {
	t := u.t
	managers := u.ByRole("manager")
	// A leader of the first version stops tasks without waiting for nodes that are still reconnecting after an election.
	for _, n := range u.Nodes {
		u.WantReady(t, managers[0], n.Name)
	}
	for _, m := range managers {
		u.changes++
		u.change(m, "service", "update", "-d", "--label-add", fmt.Sprint("change=", u.changes), "web")
	}
	m := managers[u.changes%len(managers)]
	u.change(m, "service", "scale", "-d", fmt.Sprint("web=", webReplicas+1))
	u.WantRunning(t, m, "web", webReplicas+1, time.Minute)
	u.change(m, "service", "scale", "-d", fmt.Sprint("web=", webReplicas))
	u.changes++
	u.change(m, "service", "update", "-d", "--env-add", fmt.Sprint("GREETING=", u.changes), "web")
	u.wantUpdated(m, fmt.Sprint("GREETING=", u.changes))
	harness.Eventually(t, 20*time.Second, "the logs of all tasks", func() error {
		out, err := u.TryDocker(t, 20*time.Second, m, "service", "logs", "--tail", "2", "talk")
		if err != nil {
			return err
		}
		return errors.Join(harness.Contains(out, "talk.1."), harness.Contains(out, "talk.2."), harness.Contains(out, "talk.3."))
	})
	slow := slices.ContainsFunc(u.Nodes, func(n harness.Node) bool { return u.slow[n.Name] })
	for _, n := range u.Nodes {
		now := u.untouched(n.Name)
		if slow { // its tasks may have moved to any node
			t.Logf("a daemon was down for longer than %s: the tasks of its node may have been replaced", oldTimeout)
			u.steady[n.Name] = now
		}
		if now != u.steady[n.Name] {
			t.Errorf("the untouched containers of %s are\n%s\nbefore\n%s", n.Name, now, u.steady[n.Name])
			u.steady[n.Name] = now
		}
	}
	clear(u.slow)
	u.wantNames()
	u.wantSameStates()
}
