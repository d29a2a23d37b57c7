package network

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestAddresses tests address management in a swarm with custom address pools, data path address and data path port,
// including after a power loss.
func TestAddresses(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.Docker(t, "w1", "swarm", "leave")
	s.Docker(t, "m1", "swarm", "leave", "--force")
	plugData(t, s, "m1")
	plugData(t, s, "w1")
	addr := s.Node(t, "m1").Addr
	s.Docker(t, "m1", "swarm", "init", "--advertise-addr", addr, "--data-path-addr", dataAddr("m1"), "--data-path-port", "5789",
		"--default-addr-pool", "10.123.0.0/24", "--default-addr-pool-mask-length", "26")
	s.Docker(t, "w1", "swarm", "join", "--advertise-addr", s.Node(t, "w1").Addr, "--data-path-addr", dataAddr("w1"),
		"--token", s.Docker(t, "m1", "swarm", "join-token", "-q", "worker"), addr+":2377")
	s.WantReady(t, "m1", "w1")
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Swarm)
	}{
		{"Pools", testPools},
		{"Options", testAddressOptions},
		{"Exhausted", testExhausted},
		{"HostNetwork", testHostNetwork},
		{"DataPath", testDataPath},
		{"PowerLoss", testNetworkAfterPowerLoss},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s) }) {
			t.Logf("step %s failed; later steps may fail because of it", step.name)
		}
	}
}

// dataAddr is a node's second address, for encapsulated packets.
func dataAddr(node string) string {
	return map[string]string{"m1": "10.210.77.1", "w1": "10.210.77.2"}[node]
}

// plugData gives a node its second address.
func plugData(t *testing.T, s *harness.Swarm, node string) {
	t.Helper()
	harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, node, "--", "ip", "addr", "add",
		dataAddr(node)+"/24", "dev", "eth0")
}

// testPools checks that networks take subnets from the swarm's pools in order until none is left, and release them.
func testPools(t *testing.T, s *harness.Swarm) {
	pool := netip.MustParsePrefix("10.123.0.0/24")
	seen := map[string]bool{}
	subnet := func(name string) {
		t.Helper()
		out := s.Docker(t, "m1", "network", "inspect", "--format", "{{range .IPAM.Config}}{{.Subnet}}{{end}}", name)
		p, err := netip.ParsePrefix(out)
		if err != nil || p.Bits() != 26 || !pool.Overlaps(p) || seen[out] {
			t.Errorf("network %s has subnet %q, %v; others have %v", name, out, err, seen)
		}
		seen[out] = true
	}
	subnet("ingress")
	for _, name := range []string{"a", "b", "c"} {
		s.Docker(t, "m1", "network", "create", "-d", "overlay", "--label", "kind=pool", name)
		subnet(name)
	}
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "d")
	s.Docker(t, "m1", "service", "create", "-d", "--name", "waiting", "--network", "d", testimage.V1)
	harness.Eventually(t, 20*time.Second, "the service reports that no subnet is left", func() error {
		tasks, err := s.Tasks(t, "m1", "waiting")
		if err != nil || len(tasks) != 1 ||
			!strings.Contains(tasks[0].Error, "the swarm's address pools (10.123.0.0/24 in /26) have no free subnet left") {
			return harness.Unexpected(fmt.Sprint(tasks), err)
		}
		return nil
	})
	// Deleted Networks: a b c
	if out := s.Docker(t, "m1", "network", "prune", "-f", "--filter", "label=kind=pool"); len(strings.Fields(out)) != 5 {
		t.Errorf("pruned %q", out)
	}
	s.WantRunning(t, "m1", "waiting", 1, 20*time.Second)
	s.Docker(t, "m1", "service", "rm", "waiting")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "a")
}

// testAddressOptions tests the subnet, gateway, range and MTU of a network, and a service on two networks with DNS
// round robin and DNS options.
func testAddressOptions(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--subnet", "10.50.0.0/24", "--gateway", "10.50.0.254",
		"--ip-range", "10.50.0.128/28",
		"--label", "tier=x", "--opt", "com.docker.network.driver.mtu=1300", "wide")
	got := s.Docker(t, "m1", "network", "inspect",
		"--format", "{{.Labels}} {{range .IPAM.Config}}{{.Subnet}} {{.Gateway}} {{.IPRange}}{{end}} {{.Scope}} {{.Driver}}", "wide")
	if want := "map[tier:x] 10.50.0.0/24 10.50.0.254 10.50.0.128/28 swarm overlay"; got != want {
		t.Errorf("the network is %q, want %q", got, want)
	}
	s.Docker(t, "m1", "service", "create", "--name", "rr", "--mode", "global", "--endpoint-mode", "dnsrr",
		"--network", "name=wide,alias=other", "--network", "a",
		"--dns", "192.0.2.1", "--dns-search", "example.test", "--dns-option", "ndots:1", "--host", "printer:192.0.2.9",
		"--hostname", "{{.Service.Name}}-{{.Node.Hostname}}",
		testimage.V1, "serve", ":80")
	s.WantRunning(t, "m1", "rr", 2, 30*time.Second)
	in := netip.MustParsePrefix("10.50.0.128/28")
	for _, n := range s.Nodes {
		for _, name := range []string{"rr.wide", "tasks.rr.wide", "other."} {
			out, err := s.Exec(t, n.Name, "rr", "/bin/testapp", "resolve", name)
			addrs := strings.Fields(out)
			if err != nil || len(addrs) != 2 {
				t.Errorf("%s: %s is %q, %v", n.Name, name, out, err)
			}
			for _, a := range addrs {
				if addr, err := netip.ParseAddr(a); err != nil || !in.Contains(addr) {
					t.Errorf("%s: %s has the address %s, which is not in the range", n.Name, name, a)
				}
			}
		}
		if out, err := s.Exec(t, n.Name, "rr", "sh", "-c", "dev=$(ip -o -4 addr show to 10.50.0.0/24 | awk '{print $2}'); "+
			"cat /sys/class/net/$dev/mtu /etc/hostname"); err != nil || out != "1300\nrr-"+n.Name {
			t.Errorf("%s: MTU and name are %q, %v", n.Name, out, err)
		}
		out, err := s.Exec(t, n.Name, "rr", "busybox", "cat", "/etc/resolv.conf", "/etc/hosts")
		for _, want := range []string{"nameserver 127.0.0.11", "search example.test", "options ndots:1", "192.0.2.9\tprinter"} {
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("%s: %v; no %q in\n%s", n.Name, err, want, out)
			}
		}
		if out, err := s.Exec(t, n.Name, "rr", "/bin/testapp", "get", "http://tasks.rr.wide/"); err != nil {
			t.Errorf("%s does not reach the tasks: %v %s", n.Name, err, out)
		}
	}
	s.Docker(t, "m1", "service", "rm", "rr")
}

// testExhausted checks that tasks report address exhaustion, and get an address when one becomes free.
func testExhausted(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--subnet", "10.51.0.0/29", "tiny") // a gateway, a service address, four tasks
	s.Docker(t, "m1", "service", "create", "-d", "--name", "crowd", "--replicas", "6", "--network", "tiny", testimage.V1)
	s.WantRunning(t, "m1", "crowd", 4, 30*time.Second)
	harness.Eventually(t, 20*time.Second, "two tasks report why they are pending", func() error {
		tasks, err := s.Tasks(t, "m1", "crowd")
		if err != nil {
			return err
		}
		said := 0
		for _, one := range tasks {
			if strings.Contains(one.Error, "10.51.0.0/29") && strings.Contains(one.Error, "no free address") {
				said++
			}
		}
		if said != 2 {
			return fmt.Errorf("got %v", tasks)
		}
		return nil
	})
	s.Docker(t, "m1", "service", "scale", "-d", "crowd=4")
	s.Docker(t, "m1", "service", "update", "--quiet", "--force", "--update-monitor", "100ms", "--update-parallelism", "4", "crowd")
	s.WantRunning(t, "m1", "crowd", 4, 30*time.Second)
	s.Docker(t, "m1", "service", "rm", "crowd")
	s.RemoveNetwork(t, "m1", "tiny", 30*time.Second)
}

// testHostNetwork runs a service on the host network.
func testHostNetwork(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "service", "create", "--name", "raw", "--mode", "global", "--network", "host", testimage.V1, "serve", ":8099")
	s.WantRunning(t, "m1", "raw", 2, 30*time.Second)
	for _, n := range s.Nodes {
		harness.Eventually(t, 10*time.Second, "the service answers on "+n.Name, func() error {
			out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "m1", "--", "curl",
				"-sS", "--max-time", "3", "http://"+n.Addr+":8099/")
			if err != nil || !strings.HasPrefix(out, n.Name+" ") { // it has the node's host name
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}
	s.Docker(t, "m1", "service", "rm", "raw")
}

// testDataPath checks that overlay traffic uses the data path addresses and port.
func testDataPath(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "service", "create", "--name", "pair", "--mode", "global", "--network", "a", testimage.V1, "serve", ":80")
	s.WantRunning(t, "m1", "pair", 2, 30*time.Second)
	s.Refresh(t)
	from, to := netip.MustParseAddr(dataAddr("m1")).As4(), netip.MustParseAddr(dataAddr("w1")).As4()
	way := string(from[:]) + string(to[:])
	c := newCapture(t, s.Node(t, "m1").PID, "needle-in-a-name", way)
	target := ""
	for _, one := range s.WantRunning(t, "m1", "pair", 2, 30*time.Second) {
		if one.Node == "w1" {
			target = fmt.Sprintf("pair.%s.%s", s.NodeID(t, "m1", "w1"), one.ID)
		}
	}
	if out, err := s.Exec(t, "m1", "pair", "/bin/testapp", "get", "http://"+target+"/needle-in-a-name"); err != nil {
		t.Fatalf("cannot reach the other node: %v %s", err, out)
	}
	harness.Eventually(t, 10*time.Second, "packets between the data path addresses", func() error {
		with, all := c.count(way)
		needles, _ := c.count("needle-in-a-name")
		if with == 0 || needles == 0 {
			return fmt.Errorf("%d of %d, %d with the request", with, all, needles)
		}
		return nil
	})
	out := harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "m1", "--", "cat", "/proc/net/udp")
	if !strings.Contains(out, fmt.Sprintf(":%04X ", 5789)) || strings.Contains(out, fmt.Sprintf(":%04X ", 4789)) {
		t.Errorf("the sockets are not those of port 5789:\n%s", out)
	}
}

// testNetworkAfterPowerLoss checks that after a node has lost its volatile state, all nodes reach its new tasks and
// none routes to its old ones. Its data path address appears late, as it may during boot.
func testNetworkAfterPowerLoss(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "service", "create", "--name", "many", "--replicas", "6", "--network", "a", "--publish", "8087:80",
		testimage.V1, "serve", ":80")
	s.WantRunning(t, "m1", "many", 6, 30*time.Second)
	s.Dev(t, "kill", "w1", "--containers")
	s.WantRunning(t, "m1", "many", 6, time.Minute)
	s.Dev(t, "start", "w1")
	plugData(t, s, "w1")
	s.WantReady(t, "m1", "w1")
	s.WantRunning(t, "m1", "pair", 2, 30*time.Second)
	// back onto both nodes
	s.Docker(t, "m1", "service", "update", "--quiet", "--force", "--update-parallelism", "0", "--update-monitor", "100ms", "many")
	up := map[string]bool{}
	for _, one := range s.WantRunning(t, "m1", "many", 6, 30*time.Second) {
		up[one.Node] = true
	}
	if len(up) != 2 {
		t.Errorf("the tasks are on %v", up)
	}
	for _, n := range s.Nodes {
		harness.Eventually(t, 20*time.Second, n.Name+" knows all tasks and no others", func() error {
			for name, want := range map[string]int{"tasks.many": 6, "tasks.pair": 2} {
				out, err := s.Exec(t, n.Name, "pair", "/bin/testapp", "resolve", name)
				if addrs := strings.Fields(out); err != nil || len(addrs) != want {
					return fmt.Errorf("resolve %s: %w", name, harness.Unexpected(out, err))
				}
				for addr := range strings.FieldsSeq(out) {
					if out, err := s.Exec(t, n.Name, "pair", "/bin/testapp", "get", "http://"+addr+"/"); err != nil {
						return fmt.Errorf("%s of %s: %w", addr, name, harness.Unexpected(out, err))
					}
				}
			}
			return nil
		})
		for range 12 { // twice as many as there are tasks
			harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "m1", "--", "curl", "-sS", "--fail", "--max-time", "3",
				"http://"+n.Addr+":8087/")
		}
	}
	harness.Eventually(t, 30*time.Second, "the network check passes", func() error {
		out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, "m1").Socket, "net", "check")
		if err != nil || strings.Count(out, ": correct") != 2 {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	s.Docker(t, "m1", "service", "rm", "many", "pair")
	s.RemoveNetwork(t, "m1", "wide", 30*time.Second)
	s.RemoveNetwork(t, "m1", "a", 30*time.Second)
}
