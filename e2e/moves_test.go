package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// renumber gives nodes new addresses on their interfaces, as DHCP does.
func (s *swarm) renumber(t *testing.T, names ...string) {
	t.Helper()
	for i := range s.nodes {
		n := &s.nodes[i]
		if !strings.Contains(strings.Join(names, " "), n.Name) {
			continue
		}
		b := netip.MustParseAddr(n.Addr).As4()
		b[3] += 20
		next := netip.AddrFrom4(b).String()
		s.dev(t, "exec", n.Name, "--", "sh", "-ec", fmt.Sprintf("ip addr del %s/24 dev eth0; ip addr add %s/24 dev eth0", n.Addr, next))
		n.Addr = next
	}
}

// wantAddresses waits until every node is ready at its address, and every manager is reachable at what host returns.
func (s *swarm) wantAddresses(t *testing.T, host func(devNode) string) {
	t.Helper()
	const format = "{{.Status.State}} {{.Status.Addr}}{{with .ManagerStatus}} {{.Reachability}} {{.Addr}}{{end}}"
	for _, n := range s.nodes {
		want := "ready " + n.Addr
		if n.Role == "manager" {
			want += " reachable " + host(n) + ":2377"
		}
		eventually(t, 90*time.Second, n.Name+" is "+want, func() string {
			out, err := s.tryDocker(t, 10*time.Second, "m1", "node", "inspect", "--format", format, n.Name)
			if err != nil || strings.TrimSpace(out) != want {
				return out + errText(err)
			}
			return ""
		})
	}
}

// TestManagersMove renumbers one manager, then all of them, and then all of them under DNS names. The swarm needs no
// --force-new-cluster, and its published port answers on every node afterwards.
func TestManagersMove(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, 3, 1)
	s.loadImages(t)
	s.docker(t, "m1", "service", "create", "--name", "web", "--constraint", "node.role==worker", "--publish", "8080:80", testimage.V1, "serve")
	task := s.wantRunning(t, "m1", "web", 1, time.Minute)[0].ID
	byAddr := func(n devNode) string { return n.Addr }
	works := func() {
		t.Helper()
		for _, n := range s.nodes {
			eventually(t, time.Minute, "the port answers on "+n.Name, func() string {
				_, err := try(t, 5*time.Second, skepBinary(t), "dev", "exec", "--name", s.name, n.Name, "curl", "-sSf", "-m", "2", "http://127.0.0.1:8080/")
				return errText(err)
			})
		}
	}
	skep := func(node, want string, args ...string) {
		t.Helper()
		if out, err := s.skepOn(t, node, args...); !strings.Contains(out, want) {
			t.Fatalf("skep %v on %s: %v\n%s", args, node, err, out)
		}
	}

	leader, err := s.leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	s.renumber(t, leader)
	s.wantAddresses(t, byAddr)
	works()
	t.Logf("the leader moved in %s", time.Since(begin).Round(time.Second))
	if now := s.wantRunning(t, "m1", "web", 1, time.Minute)[0].ID; now != task {
		t.Error("the task was replaced")
	}

	skep("m1", "heartbeat every 225ms", "net", "distance", "150ms")
	skep("m1", "from 0 to 500ms", "net", "distance", "150")
	s.renumber(t, "m1", "m2", "m3")
	skep("w1", "no manager of this swarm answers", "net", "find", s.node(t, "w1").Addr)
	for _, n := range []string{"m2", "m3", "w1"} {
		eventually(t, time.Minute, n+" finds m1", func() string {
			_, err := s.skepOn(t, n, "net", "find", s.node(t, "m1").Addr)
			return errText(err)
		})
		// The address must outlast a restart, such as the one after a node notices its own new address.
		s.dev(t, "kill", n)
		s.dev(t, "start", n)
	}
	s.wantAddresses(t, byAddr)
	works()
	skep("m2", "distance 150ms", "net", "distance")
	skep("m2", "heartbeat every 100ms", "net", "distance", "0")

	// The daemons get a hosts file of their own, and the managers a name to advertise.
	byName := func(n devNode) string { return n.Name + ".swarm.test" }
	hosts := filepath.Join(t.TempDir(), "hosts")
	publish := func() {
		t.Helper()
		text := "127.0.0.1 localhost\n"
		for _, n := range s.nodes {
			text += n.Addr + " " + byName(n) + "\n"
		}
		if err := os.WriteFile(hosts, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	publish()
	for _, n := range s.nodes {
		s.dev(t, "kill", n.Name)
		s.startWithHosts(t, n, hosts, byName(n))
	}
	s.wantAddresses(t, byName)
	s.renumber(t, "m1", "m2", "m3")
	publish()
	s.wantAddresses(t, byName)
	works()
	s.wantProblem(t, "m1", time.Minute)
}

// startWithHosts starts the daemon of a node as `skep dev start` does, but with another hosts file and address.
func (s *swarm) startWithHosts(t *testing.T, n devNode, hosts, advertise string) {
	t.Helper()
	run(t, "unshare", "--mount", "--propagation", "slave", "sh", "-ec", `mount --bind "$0" /etc/hosts; exec "$@"`, hosts,
		skepBinary(t), "dev", "start", "--name", s.name, n.Name, "--daemon-arg=--advertise-addr="+advertise)
}
