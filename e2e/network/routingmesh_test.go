package network

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// answer is one line from a whois server: its host name and the client address that it saw.
type answer struct{ host, client, port string }

// askWhois runs testapp who on a node.
func askWhois(t *testing.T, s *harness.Swarm, app, node, network string, port int, servers ...string) ([]answer, error) {
	t.Helper()
	args := append([]string{"dev", "exec", "--name", s.Name, node, "--", app, "who", network, fmt.Sprint(port)}, servers...)
	return whoisAnswers(harness.Try(t, time.Minute, harness.SkepBinary(t), args...))
}

// whoisAnswers parses the output of `testapp who`.
func whoisAnswers(out string, err error) ([]answer, error) {
	if err != nil {
		return nil, err
	}
	var answers []answer
	for line := range strings.Lines(out) {
		host, from, _ := strings.Cut(strings.TrimSpace(line), " ")
		client, port, err := net.SplitHostPort(from)
		if err != nil {
			return nil, fmt.Errorf("answer %q: %w", line, err)
		}
		answers = append(answers, answer{host, client, port})
	}
	return answers, nil
}

// TestMesh tests the routing mesh on three nodes.
func TestMesh(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	m := s.ByRole("manager")[0]
	s.LoadImages(t)
	app := harness.TestApp(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Swarm, string, string)
	}{
		{"ClientAddress", testClientAddress},
		{"Ports", testPorts},
		{"HeldPorts", testHeldPorts},
		{"BoundPorts", testBoundPorts},
		{"Firewall", testFirewall},
		{"SCTP", testSCTP},
		{"SameLAN", testSameLAN},
		{"IPv6", testIPv6},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, m, app) }) {
			t.Logf("step %s failed; later steps may fail because of it", step.name)
		}
	}
}

// testClientAddress checks that tasks see their clients' addresses over TCP and UDP: through each node, for local and
// remote tasks, and through several nodes at once from one source port.
func testClientAddress(t *testing.T, s *harness.Swarm, m, app string) {
	worker := s.ByRole("worker")[0]
	s.Docker(t, m, "service", "create", "--name", "who", "--constraint", "node.hostname=="+worker, "--publish", "8081:80/tcp",
		"--publish", "8081:80/udp",
		testimage.V1, "whois", ":80")
	s.WantRunning(t, m, "who", 1, 30*time.Second)
	var all []string
	for _, n := range s.Nodes {
		all = append(all, n.Addr+":8081")
	}
	for _, network := range []string{"tcp", "udp"} {
		for _, from := range s.Nodes {
			for _, to := range s.Nodes {
				harness.Eventually(t, 20*time.Second,
					fmt.Sprintf("%s from %s through %s shows the client", network, from.Name, to.Name), func() error {
						answers, err := askWhois(t, s, app, from.Name, network, 0, to.Addr+":8081")
						if err != nil || len(answers) == 0 {
							return harness.Unexpected(fmt.Sprint(answers), err)
						}
						for _, a := range answers {
							if (a.client == from.Addr) != (from.Addr != to.Addr) { // its own node is the mesh's own address
								return fmt.Errorf("got %v", a)
							}
						}
						return nil
					})
			}
		}
		answers, err := askWhois(t, s, app, m, network, 20000, all[1:]...)
		if err != nil || len(answers) != 10 {
			t.Errorf("one %s port through two nodes at once: %v, %v", network, answers, err)
		}
		for _, a := range answers {
			if a.client != s.Node(t, m).Addr {
				t.Errorf("one %s port through two nodes at once: %v", network, a)
			}
		}
		client := network + " " + s.Node(t, m).Addr + ":"
		harness.Eventually(t, 10*time.Second, "the task's log shows its client", func() error {
			if out := s.Docker(t, m, "service", "logs", "--raw", "who"); !strings.Contains(out, client) {
				return harness.Unexpected(out, nil)
			}
			return nil
		})
	}
	// A service may ask for the entry node's address instead.
	s.Docker(t, m, "service", "update", "--detach", "--label-add", "skep.mesh.source=masquerade", "who")
	harness.Eventually(t, 10*time.Second, "the task sees the entry node", func() error {
		answers, err := askWhois(t, s, app, m, "tcp", 0, all[2])
		if err != nil || answers[0].client == s.Node(t, m).Addr {
			return harness.Unexpected(fmt.Sprint(answers), err)
		}
		return nil
	})
	if _, err := s.TryDocker(t, 20*time.Second, m, "service", "update", "--detach", "--label-add", "skep.mesh.source=perhaps",
		"who"); err == nil || !strings.Contains(err.Error(), "must be keep") {
		t.Errorf("an invalid source mode: %v", err)
	}
	s.Docker(t, m, "service", "rm", "who")
}

// testPorts tests port ranges and automatic ports, from nodes, their loopback and containers.
func testPorts(t *testing.T, s *harness.Swarm, m, app string) {
	s.Docker(t, m, "service", "create", "--name", "many", "--publish", "9000-9002:80-82", "--publish", "9000-9002:80-82/udp",
		"--publish", "90", testimage.V1, "whois", ":80", ":81", ":82", ":90")
	one := s.WantRunning(t, m, "many", 1, 30*time.Second)[0]
	chosen := s.Docker(t, m, "service", "inspect",
		"--format", "{{range .Endpoint.Ports}}{{if eq .TargetPort 90}}{{.PublishedPort}}{{end}}{{end}}", "many")
	if n, err := strconv.Atoi(chosen); err != nil || n < 30000 || n > 32767 {
		t.Errorf("the port chosen is %q", chosen)
	}
	for _, from := range s.Nodes {
		servers := []string{"127.0.0.1:9001"}
		for _, port := range []string{"9000", "9001", "9002", chosen} {
			for _, to := range s.Nodes {
				servers = append(servers, to.Addr+":"+port)
			}
		}
		for _, network := range []string{"tcp", "udp"} {
			servers := servers
			if network == "udp" { // the automatic ones come last
				servers = servers[:len(servers)-len(s.Nodes)]
			}
			harness.Eventually(t, 20*time.Second, fmt.Sprintf("%s reaches all ports by %s", from.Name, network), func() error {
				answers, err := askWhois(t, s, app, from.Name, network, 0, servers...)
				if err != nil || len(answers) != 5*len(servers) {
					return harness.Unexpected(fmt.Sprint(answers), err)
				}
				return nil
			})
		}
		// A container, which may be on the node of the task.
		args := append([]string{"run", "--rm", testimage.V1, "who", "tcp", "0"}, servers[1:]...)
		if out, err := s.TryDocker(t, time.Minute, from.Name, args...); err != nil || strings.Count(out, "\n") != 5*len(servers[1:]) {
			t.Errorf("a container on %s: %v\n%s", from.Name, err, out)
		}
	}
	// The task itself, through its own node and another.
	for _, to := range s.Nodes {
		if out, err := s.Exec(t, one.Node, "many", "/bin/testapp", "who", "tcp", "0", to.Addr+":9000"); err != nil {
			t.Errorf("the task through %s: %v\n%s", to.Name, err, out)
		}
	}
	s.Docker(t, m, "service", "rm", "many")
}

// testHeldPorts checks that a host process cannot bind a published port, and that one which already has the port keeps
// it and is reported.
func testHeldPorts(t *testing.T, s *harness.Swarm, m, app string) {
	w := s.Node(t, s.ByRole("worker")[0])
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	own := exec.CommandContext(ctx, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, w.Name, "--", app, "whois", ":9100")
	own.Cancel = func() error { return own.Process.Signal(os.Interrupt) }
	own.WaitDelay = 5 * time.Second
	if err := own.Start(); err != nil {
		t.Fatal(err)
	}
	at := w.Addr + ":9100"
	harness.Eventually(t, 10*time.Second, "the process listens", func() error {
		_, err := askWhois(t, s, app, m, "tcp", 0, at)
		return err
	})
	s.Docker(t, m, "service", "create", "--name", "held", "--publish", "9100:80", testimage.V1, "whois", ":80")
	s.WantRunning(t, m, "held", 1, 30*time.Second)
	hosts := func(addr string) map[string]bool {
		answers, err := askWhois(t, s, app, m, "tcp", 0, addr)
		if err != nil {
			return map[string]bool{err.Error(): true}
		}
		seen := map[string]bool{}
		for _, a := range answers {
			seen[a.host] = true
		}
		return seen
	}
	var task map[string]bool
	harness.Eventually(t, 10*time.Second, "the other node forwards to the task", func() error {
		task = hosts(s.Node(t, s.ByRole("worker")[1]).Addr + ":9100")
		if len(task) != 1 || maps.Equal(task, hosts(at)) {
			return fmt.Errorf("got %v", task)
		}
		return nil
	})
	log, err := os.ReadFile(filepath.Join(w.Dir, "daemon.log"))
	if err != nil || !strings.Contains(string(log), "not published on this node") || !strings.Contains(string(log), "testapp (process ") {
		t.Errorf("the log of %s does not name the owner of the port: %v", w.Name, err)
	}
	stop()
	_ = own.Wait() // it was interrupted
	harness.Eventually(t, 30*time.Second, "the port reaches the task once the process has exited", func() error {
		if now := hosts(at); !maps.Equal(now, task) {
			return fmt.Errorf("got %v", now)
		}
		return nil
	})
	if out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, w.Name, "--", app,
		"whois", ":9100"); err == nil || !strings.Contains(out, "address already in use") {
		t.Errorf("a process took a published port: %v\n%s", err, out)
	}
	s.Docker(t, m, "service", "rm", "held")
}

// testFirewall checks that Skep restores its deleted nftables tables and leaves other tables alone.
func testFirewall(t *testing.T, s *harness.Swarm, m, app string) {
	nft, err := exec.LookPath("nft")
	if err != nil {
		t.Skip("needs the nft command")
	}
	s.Docker(t, m, "service", "create", "--name", "wall", "--publish", "9200:80", testimage.V1, "whois", ":80")
	s.WantRunning(t, m, "wall", 1, 30*time.Second)
	w := s.Node(t, s.ByRole("worker")[1])
	on := func(args ...string) string {
		t.Helper()
		return harness.Run(t, harness.SkepBinary(t), append([]string{"dev", "exec", "--name", s.Name, w.Name, "--", nft}, args...)...)
	}
	const theirs = "table inet theirs { chain input { type filter hook input priority 0; policy accept; tcp dport 1 drop; }; }"
	on(theirs)
	before := on("list", "table", "inet", "theirs")
	for range 2 {
		removed := 0
		for line := range strings.Lines(on("list", "tables")) {
			if fields := strings.Fields(line); len(fields) == 3 && fields[2] != "theirs" {
				on("delete", "table", fields[1], fields[2])
				removed++
			}
		}
		if removed == 0 {
			t.Error("there was no table to remove")
		}
		harness.Eventually(t, 5*time.Second, "the port reaches the task again", func() error {
			_, err := askWhois(t, s, app, m, "tcp", 0, w.Addr+":9200")
			return err
		})
	}
	if after := on("list", "table", "inet", "theirs"); after != before {
		t.Errorf("the foreign table changed to\n%s", after)
	}
	on("delete", "table", "inet", "theirs")
	s.Docker(t, m, "service", "rm", "wall")
}

// testSCTP checks that SCTP ports are published if the kernel supports SCTP, and rejected with a clear error
// otherwise.
func testSCTP(t *testing.T, s *harness.Swarm, m, _ string) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, unix.IPPROTO_SCTP)
	if err == nil {
		_ = unix.Close(fd)
	}
	s.Docker(t, m, "service", "create", "-d", "--name", "streams", "--restart-condition", "none", "--publish", "9300:80/sctp", testimage.V1)
	defer s.Docker(t, m, "service", "rm", "streams")
	if err == nil {
		s.WantRunning(t, m, "streams", 1, 30*time.Second)
		return
	}
	harness.Eventually(t, 20*time.Second, "the task reports that SCTP is unsupported", func() error {
		tasks, err := s.Tasks(t, m, "streams")
		if err != nil || len(tasks) == 0 ||
			!strings.Contains(tasks[0].Error, "port 80/sctp cannot be served: the kernel of this node has no SCTP") {
			return harness.Unexpected(fmt.Sprint(tasks), err)
		}
		return nil
	})
}

// testSameLAN gives the nodes' LAN the subnet of the ingress network, so that each node's LAN address is another
// node's ingress address.
func testSameLAN(t *testing.T, s *harness.Swarm, m, app string) {
	s.Docker(t, m, "service", "create", "--name", "lan", "--constraint", "node.hostname=="+s.ByRole("worker")[0], "--publish", "9350:80/tcp",
		"--publish", "9350:80/udp",
		testimage.V1, "whois", ":80")
	s.WantRunning(t, m, "lan", 1, 30*time.Second)
	var legs []string
	for _, n := range s.Nodes {
		fields := strings.Fields(harness.Run(t, "nsenter", "--net="+filepath.Join(s.ExecRoot(t, n.Name), "netns", ".mesh"), "ip",
			"-o", "-4", "addr", "show", "dev", "ingress"))
		if len(fields) < 4 || !strings.HasPrefix(fields[3], "10.0.0.") {
			t.Fatalf("%s has no interface in the ingress network: %v", n.Name, fields)
		}
		legs = append(legs, strings.TrimSuffix(fields[3], "/24"))
	}
	lan := func(i int) string { return legs[(i+1)%len(legs)] }
	for i, n := range s.Nodes {
		addr := func(what string) {
			script := "ip addr " + what + " " + lan(i) + "/24 dev $(ip -o -4 addr show to " + n.Addr + " | awk '{print $2}')"
			harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, n.Name, "--", "sh", "-c", script)
		}
		addr("add")
		defer addr("del")
	}
	for _, network := range []string{"tcp", "udp"} {
		for _, from := range s.Nodes {
			for i := range s.Nodes {
				harness.Eventually(t, 20*time.Second, fmt.Sprintf("%s from %s to %s is served", network, from.Name, lan(i)), func() error {
					answers, err := askWhois(t, s, app, from.Name, network, 0, lan(i)+":9350")
					if err != nil || answers[0].client != legs[i] {
						return harness.Unexpected(fmt.Sprint(answers), err)
					}
					return nil
				})
			}
		}
	}
	s.Docker(t, m, "service", "rm", "lan")
}

// testIPv6 tests addresses, DNS and published ports of dual-stack networks.
func testIPv6(t *testing.T, s *harness.Swarm, m, app string) {
	if _, err := os.Stat("/proc/net/if_inet6"); err != nil {
		t.Skip("the kernel has no IPv6")
	}
	six := addIPv6Addresses(t, s)
	// The mesh has IPv6 if the ingress network does.
	harness.Run(t, "curl", "-sS", "--fail", "--max-time", "20", "--unix-socket", s.Node(t, m).Socket, "-X", "DELETE",
		"http://localhost/networks/ingress")
	s.Docker(t, m, "network", "create", "-d", "overlay", "--ingress", "--ipv6", "--subnet", "10.70.0.0/24",
		"--subnet", "fd00:70::/64", "ingress")
	s.Docker(t, m, "network", "create", "-d", "overlay", "--ipv6", "--subnet", "10.71.0.0/24", "--subnet", "fd00:71::/64", "six")
	s.Docker(t, m, "service", "create", "--name", "both", "--mode", "global", "--network", "six", "--publish", "9400:80/tcp",
		"--publish", "9400:80/udp", testimage.V1, "whois", ":80")
	s.WantRunning(t, m, "both", len(s.Nodes), 30*time.Second)
	for _, from := range s.Nodes {
		for name, want := range map[string]int{"both": 2, "tasks.both": 2 * len(s.Nodes)} { // an address of each family
			out, err := s.Exec(t, from.Name, "both", "/bin/testapp", "resolve", name)
			if n := len(strings.Fields(out)); err != nil || n != want || strings.Count(out, "fd00:71::") != want/2 {
				t.Errorf("%s: %s is %q, %v", from.Name, name, out, err)
			}
			for addr := range strings.FieldsSeq(out) {
				for _, network := range []string{"tcp", "udp"} {
					if out, err := s.Exec(t, from.Name, "both", "/bin/testapp", "who", network, "0", net.JoinHostPort(addr, "80")); err != nil {
						t.Errorf("%s to %s by %s: %v %s", from.Name, addr, network, err, out)
					}
				}
			}
		}
		for _, network := range []string{"tcp", "udp"} {
			harness.Eventually(t, 20*time.Second, from.Name+" through its own loopback by "+network, func() error {
				if answers, err := askWhois(t, s, app, from.Name, network, 0, "[::1]:9400", "127.0.0.1:9400"); err != nil || len(answers) != 10 {
					return harness.Unexpected(fmt.Sprint(answers), err)
				}
				return nil
			})
		}
		for _, to := range s.Nodes {
			for _, network := range []string{"tcp", "udp"} {
				harness.Eventually(t, 20*time.Second, fmt.Sprintf("%s through %s by %s and IPv6", from.Name, to.Name, network), func() error {
					answers, err := askWhois(t, s, app, from.Name, network, 0, net.JoinHostPort(six[to.Name], "9400"), to.Addr+":9400")
					if err != nil || len(answers) != 10 {
						return harness.Unexpected(fmt.Sprint(answers), err)
					}
					if from.Name != to.Name && answers[0].client != six[from.Name] {
						return fmt.Errorf("the task sees %v", answers[0].client)
					}
					return nil
				})
			}
		}
	}
	s.Docker(t, m, "service", "rm", "both")
	s.RemoveNetwork(t, m, "six", 30*time.Second)
}
