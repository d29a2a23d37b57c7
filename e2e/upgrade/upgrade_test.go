package upgrade

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/e2e/harness"
)

// A scenario is an application that the previous release has set up, and what must be true of it later.
type scenario struct {
	name string
	// halfway runs while m2 is the only upgraded node. It must not replace a container, and may be nil.
	halfway func(*testing.T)
	// repair runs when all nodes are upgraded, and ends a problem that the upgrade causes. It is like halfway otherwise.
	repair func(*testing.T)
	// upgraded runs after that.
	upgraded func(*testing.T)
}

// scenarios set up their applications, in this order, with the client servers.old. To test another change since the
// previous release, add a file with such a function.
var scenarios = []func(*testing.T, *servers) scenario{
	databaseScenario,
	fencedScenario,
	stackScenario,
	gitScenario,
	userScenario,
	deploymentScenario,
	anonymousScenario,
	networkScenario,
	unstartableScenario,
	historyScenario,
	execScenario,
}

// TestUpgrade upgrades three managers and two workers of the previous release with `skep nodes upgrade`, under
// requests. No container of an application is replaced, and no request is lost.
func TestUpgrade(t *testing.T) {
	harness.SkipUnlessFull(t)
	release := harness.MakeRelease(t)
	oldPackage := harness.PreviousPackage(t, release)
	t.Run("undisturbed", func(t *testing.T) { testUpgrade(t, newServers(t, release, oldPackage), upgradeAll) })
	t.Run("leader killed", func(t *testing.T) { testUpgrade(t, newServers(t, release, oldPackage), upgradeAllAndKillLeader) })
}

// testUpgrade upgrades m2, and then lets finish upgrade the other nodes.
func testUpgrade(t *testing.T, s *servers, finish func(*testing.T, *servers)) {
	var list []scenario
	for _, setUp := range scenarios {
		list = append(list, setUp(t, s))
	}
	traffic := newTraffic(t, s)
	s.wantHealthy(t, s.old)
	containers := s.applicationContainers(t)
	traffic.Start(2)
	stopTraffic := sync.OnceFunc(traffic.Stop)
	defer stopTraffic()

	t.Log(s.laptop.Run(t, s.upgradeCommand("m2")))
	for _, one := range list {
		if one.halfway != nil {
			t.Run(one.name+" halfway", one.halfway)
		}
	}
	finish(t, s)
	for _, one := range list {
		if one.repair != nil {
			t.Run(one.name+" repair", one.repair)
		}
	}

	s.wantHealthy(t, harness.SkepBinary(t))
	old, err := s.oldNodes(t, "m1")
	if err != nil || len(old) > 0 {
		t.Fatalf("the nodes %q are not upgraded: %v", old, err)
	}
	diff := cmp.Diff(containers, s.applicationContainers(t))
	if diff != "" {
		t.Errorf("the containers have changed (-before +after):\n%s", diff)
	}
	stopTraffic()
	total := traffic.Total()
	t.Logf("requests: %+v", total)
	if total.Lost > 0 || total.Sent == 0 {
		t.Errorf("lost requests: %q", traffic.Failures())
	}
	for _, one := range list {
		t.Run(one.name, one.upgraded)
	}
}

// newTraffic creates a web service, and prepares clients of its published port on all nodes.
func newTraffic(t *testing.T, s *servers) *harness.Traffic {
	t.Helper()
	s.CreateService(t, "m1", "web", []string{"--quiet", "--replicas", "3", "--publish", "8080:80"}, "serve")
	for _, n := range s.Nodes {
		s.laptop.Await(t, "curl -fsS --noproxy '*' -m 5 http://"+n.Addr+":8080")
	}
	return harness.NewTraffic(s.lan.NetNS, s.Nodes, 8080)
}

func upgradeAll(t *testing.T, s *servers) {
	t.Log(s.laptop.Run(t, s.upgradeCommand("m1", "m2", "m3", "w1", "w2")))
}

// upgradeAllAndKillLeader kills the leader when it is the last old manager. The others then migrate the state without
// it, and its daemon returns with the old program, as under systemd.
func upgradeAllAndKillLeader(t *testing.T, s *servers) {
	var command sync.WaitGroup
	defer command.Wait()
	command.Go(func() {
		out, err := s.laptop.Try(t, s.upgradeCommand("m1", "m2", "m3", "w1", "w2"))
		t.Log(out)
		if err != nil {
			t.Errorf("skep nodes upgrade: %v", err)
		}
	})
	var leader string
	harness.Eventually(t, 3*time.Minute, "only the leader is an old manager", func() error {
		old, err := s.oldNodes(t, "m2")
		if err != nil {
			return err
		}
		leader, err = s.Leader(t, "m2")
		if err != nil || !slices.Equal(old, []string{leader, "w1", "w2"}) {
			return harness.Unexpected(fmt.Sprint(leader, old), err)
		}
		return nil
	})
	s.shells[leader].Run(t, `kill -KILL "$(head -n1 /run/skep/skep.pid)"`)
	harness.Eventually(t, time.Minute, "the other managers have migrated the state", func() error {
		_, err := s.Skep(t, "m2", "env", "set", "unused", "NAME=value")
		return err
	})
	// Its result is open, because this manager takes no part until it is upgraded.
	out, err := s.shells[leader].Try(t, "timeout 20 skep up")
	t.Log(out, err)
}
