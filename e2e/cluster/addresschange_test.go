package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestManagersMove renumbers one manager, then all of them, and then all of them under DNS names. The swarm needs no
// --force-new-cluster, and its published port answers on every node afterwards.
func TestManagersMove(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "service", "create", "--name", "web", "--constraint", "node.role==worker", "--publish", "8080:80", testimage.V1, "serve")
	task := s.WantRunning(t, "m1", "web", 1, time.Minute)[0].ID
	byAddr := func(n harness.Node) string { return n.Addr }
	works := func() {
		t.Helper()
		for _, n := range s.Nodes {
			harness.Eventually(t, time.Minute, "the port answers on "+n.Name, func() error {
				_, err := harness.Try(t, 5*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, n.Name, "curl", "-sSf", "-m", "2",
					"http://127.0.0.1:8080/")
				return err
			})
		}
	}
	skep := func(node, want string, args ...string) {
		t.Helper()
		if out, err := s.Skep(t, node, args...); !strings.Contains(out, want) {
			t.Fatalf("skep %v on %s: %v\n%s", args, node, err, out)
		}
	}

	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	s.Renumber(t, leader)
	s.WantAddresses(t, byAddr)
	works()
	t.Logf("the leader moved in %s", time.Since(begin).Round(time.Second))
	if now := s.WantRunning(t, "m1", "web", 1, time.Minute)[0].ID; now != task {
		t.Error("the task was replaced")
	}

	skep("m1", "heartbeat every 225ms", "net", "distance", "150ms")
	skep("m1", "from 0 to 500ms", "net", "distance", "150")
	s.Renumber(t, "m1", "m2", "m3")
	skep("w1", "no manager of this swarm answers", "net", "find", s.Node(t, "w1").Addr)
	for _, n := range []string{"m2", "m3", "w1"} {
		harness.Eventually(t, time.Minute, n+" finds m1", func() error {
			_, err := s.Skep(t, n, "net", "find", s.Node(t, "m1").Addr)
			return err
		})
		// The address must survive a restart, such as the one after a node detects its new address.
		s.Dev(t, "kill", n)
		s.Dev(t, "start", n)
	}
	s.WantAddresses(t, byAddr)
	works()
	skep("m2", "distance 150ms", "net", "distance")
	skep("m2", "heartbeat every 100ms", "net", "distance", "0")

	// The daemons get a hosts file of their own, and the managers a name to advertise.
	byName := func(n harness.Node) string { return n.Name + ".swarm.test" }
	hosts := filepath.Join(t.TempDir(), "hosts")
	publish := func() {
		t.Helper()
		text := "127.0.0.1 localhost\n"
		for _, n := range s.Nodes {
			text += n.Addr + " " + byName(n) + "\n"
		}
		if err := os.WriteFile(hosts, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	publish()
	for _, n := range s.Nodes {
		s.Dev(t, "kill", n.Name)
		startWithHosts(t, s, n, hosts, byName(n))
	}
	s.WantAddresses(t, byName)
	s.Renumber(t, "m1", "m2", "m3")
	publish()
	s.WantAddresses(t, byName)
	works()
	s.WantProblem(t, "m1", time.Minute)
}

// startWithHosts starts the daemon of a node as `skep dev start` does, but with another hosts file and address.
func startWithHosts(t *testing.T, s *harness.Swarm, n harness.Node, hosts, advertise string) {
	t.Helper()
	harness.Run(t, "unshare", "--mount", "--propagation", "slave", "sh", "-ec", `mount --bind "$0" /etc/hosts; exec "$@"`, hosts,
		harness.SkepBinary(t), "dev", "start", "--name", s.Name, n.Name, "--daemon-arg=--advertise-addr="+advertise)
}
