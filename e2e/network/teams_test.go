package network

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// member is a global service of TestTeamIsolation. Its tasks serve on the ports 80 and 9000.
type member struct {
	name, network string
	published     int // leads to port 80; zero for none
}

// TestTeamIsolation probes every address of two teams' tasks, of an admin's service and of the nodes, and compares the
// result with `skep explain`.
func TestTeamIsolation(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	harness.Run(t, "curl", "-sS", "--fail", "--unix-socket", s.Node(t, "m1").Socket, "-X", "DELETE", "http://localhost/networks/ingress")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--ingress", "--ipv6",
		"--subnet", "10.70.0.0/24", "--subnet", "fd00:70::/64", "ingress")
	members := []member{
		{"shop_web", "shop_net", 8001}, {"shop_db", "", 0}, {"blog_web", "blog_net", 8002}, {"blog_job", "", 0}, {"tool", "", 8003},
	}
	for _, m := range members {
		flags := []string{"--detach", "--mode", "global", "--env", "GREETING=" + m.name, "--entrypoint", "sh"}
		if m.network != "" {
			s.Docker(t, "m1", "network", "create", "-d", "overlay", "--ipv6", m.network)
			flags = append(flags, "--network", m.network)
		}
		if m.published != 0 {
			flags = append(flags, "--publish", fmt.Sprint(m.published, ":80"))
		}
		s.CreateService(t, "m1", m.name, flags, "-c", "testapp serve :9000 & exec testapp serve :80")
	}
	for _, m := range members {
		s.WantRunning(t, "m1", m.name, 2, time.Minute)
	}
	x := newMatrix(t, s, members)

	// Without teams, the local network and the ingress network are open, in both address families.
	harness.Eventually(t, 30*time.Second, "the tasks reach each other", func() error {
		open := x.crossings(x.probe())
		return errors.Join(
			harness.Contains(open, "blog_job -> shop_db at 172."),
			harness.Contains(open, "blog_web -> shop_web at 10.70."),
			harness.Contains(open, "blog_web -> shop_web at [fd00:70:"),
		)
	})
	skep := func(args ...string) {
		t.Helper()
		if out, err := s.Skep(t, "m1", args...); err != nil {
			t.Fatalf("skep %v: %v\n%s", args, err, out)
		}
	}
	skep("team", "add", "blog", "--stack", "blog")
	skep("user", "add", "anna", "--role", "operator", "--stack", "shop", "-o", filepath.Join(t.TempDir(), "anna"))
	harness.Eventually(t, 30*time.Second, "the teams are apart", func() error {
		if open := x.crossings(x.probe()); open != "" {
			return fmt.Errorf("connections succeed:\n%s", open)
		}
		return nil
	})
	x.compare(t)

	s.Dev(t, "kill", "m1")
	s.Dev(t, "start", "m1")
	s.WantReady(t, "m1", "m1")
	s.Refresh(t)
	skep("net", "policy", "egress", "--stack", "blog", "none")
	harness.Eventually(t, 30*time.Second, "blog has no egress", func() error {
		if greets(x.tasks["blog_web"].netns, net.JoinHostPort(s.Node(t, "w1").Addr, "8001"), "shop_web") {
			return errors.New("it reaches a published port")
		}
		return nil
	})
	x.compare(t)
	s.WantNetCheckClean(t, "m1")
	t.Run("OwnDNS", func(t *testing.T) { teamDNSServer(t, s) })
	t.Run("Names", func(t *testing.T) { teamNames(t, s) })
}

// matrix holds the sources and destinations of the probes. The sources are the tasks on m1.
type matrix struct {
	s       *harness.Swarm
	members []member
	tasks   map[string]taskAddresses // by service
}

type taskAddresses struct {
	netns string       // of the task on m1
	local netip.Addr   // its address in the local network
	swarm []netip.Addr // the virtual IPs, and the addresses of both tasks in overlay networks
}

// probeResult is the outcome of one connection attempt.
type probeResult struct {
	from, to member
	at       netip.AddrPort
	port     uint16 // of the destination's container
	viaNode  bool
	reached  bool
}

func newMatrix(t *testing.T, s *harness.Swarm, members []member) *matrix {
	t.Helper()
	x := &matrix{s: s, members: members, tasks: map[string]taskAddresses{}}
	for _, m := range members {
		var task taskAddresses
		addresses := s.Docker(t, "m1", "service", "inspect", "-f", "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}", m.name)
		for _, running := range s.WantRunning(t, "m1", m.name, 2, time.Minute) {
			addresses += " " + s.Docker(t, "m1", "inspect", "-f",
				"{{range .NetworksAttachments}}{{range .Addresses}}{{.}} {{end}}{{end}}", running.ID)
		}
		for text := range strings.FieldsSeq(addresses) {
			task.swarm = append(task.swarm, netip.MustParsePrefix(text).Addr())
		}
		id := s.Docker(t, "m1", "ps", "-q", "--filter", "name="+m.name+".")
		pid, err := strconv.Atoi(s.Docker(t, "m1", "inspect", "-f", "{{.State.Pid}}", id))
		if err != nil {
			t.Fatal(err)
		}
		task.netns = harness.NetNS(pid)
		route := strings.Fields(s.ExecIn(t, "m1", id, "busybox", "ip", "route", "get", s.Node(t, "m1").Addr))
		task.local = netip.MustParseAddr(route[slices.Index(route, "src")+1])
		x.tasks[m.name] = task
	}
	return x
}

// greets reports whether a task of a service answers at an address.
func greets(netns, addr, service string) bool {
	var conn net.Conn
	if harness.InNetNS(netns, func() (err error) { conn, err = net.DialTimeout("tcp", addr, 2*time.Second); return err }) != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
	answer, _ := io.ReadAll(conn)
	return strings.Contains(string(answer), " "+service+" ")
}

// probe connects from each source to every address of the other services.
func (x *matrix) probe() []probeResult {
	var all []probeResult
	for _, from := range x.members {
		for _, to := range x.members {
			if from == to {
				continue
			}
			for _, addr := range append([]netip.Addr{x.tasks[to.name].local}, x.tasks[to.name].swarm...) {
				for _, port := range []uint16{80, 9000} {
					all = append(all, probeResult{from: from, to: to, at: netip.AddrPortFrom(addr, port), port: port})
				}
			}
			for _, n := range x.s.Nodes {
				if at := netip.AddrPortFrom(netip.MustParseAddr(n.Addr), uint16(to.published)); to.published != 0 {
					all = append(all, probeResult{from: from, to: to, at: at, port: 80, viaNode: true})
				}
			}
		}
	}
	var probing sync.WaitGroup
	for i, p := range all {
		probing.Go(func() { all[i].reached = greets(x.tasks[p.from.name].netns, p.at.String(), p.to.name) })
	}
	probing.Wait()
	return all
}

// crossings lists the connections that succeeded without a published port.
func (x *matrix) crossings(results []probeResult) string {
	var out strings.Builder
	for _, p := range results {
		if p.reached && !p.viaNode {
			fmt.Fprintf(&out, "%s -> %s at %s\n", p.from.name, p.to.name, p.at)
		}
	}
	return out.String()
}

// compare checks `skep explain` against the probes: by name, and by each address that the managers know.
func (x *matrix) compare(t *testing.T) {
	t.Helper()
	results := x.probe()
	if open := x.crossings(results); open != "" {
		t.Errorf("the teams are not apart:\n%s", open)
	}
	want := map[[2]string]bool{}
	for _, p := range results {
		byName := [2]string{p.from.name, fmt.Sprint(p.to.name, ":", p.port)}
		want[byName] = want[byName] || p.reached
		if p.at.Addr() != x.tasks[p.to.name].local {
			want[[2]string{p.from.name, p.at.String()}] = p.reached
		}
	}
	if !want[[2]string{"shop_db", "blog_web:80"}] {
		t.Error("a published port of the other team is not reachable")
	}
	for ends, reached := range want {
		out, _ := x.s.Skep(t, "m1", "explain", ends[0], ends[1]) // it fails for "no"
		if verdict := map[bool]string{true: "yes", false: "no"}[reached]; !strings.HasPrefix(out, verdict) {
			t.Errorf("%s -> %s: the probe says %s, skep explain says %s", ends[0], ends[1], verdict, out)
		}
	}
	// A node reaches its own containers in the local network, and no task in an overlay network.
	node := harness.NetNS(x.s.Node(t, "m1").PID)
	var probing sync.WaitGroup
	for name, task := range x.tasks {
		for _, addr := range append([]netip.Addr{task.local}, task.swarm...) {
			probing.Go(func() {
				if got := greets(node, netip.AddrPortFrom(addr, 9000).String(), name); got != (addr == task.local) {
					t.Errorf("node m1 -> %s at %s: reached is %t", name, addr, got)
				}
			})
		}
	}
	probing.Wait()
}

// teamDNSServer checks that naming a DNS server does not exempt it from a team's egress rules.
func teamDNSServer(t *testing.T, s *harness.Swarm) {
	t.Helper()
	server := s.Node(t, "w1")
	l, err := harness.ListenIn(t.Context(), server.PID, server.Addr+":53")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for service, want := range map[string]bool{"blog_dns": false, "dns": true} {
		s.CreateService(t, "m1", service, []string{
			"--network", "blog_net", "--dns", server.Addr, "--label", "skep.egress=none", "--constraint", "node.role==manager",
		})
		id := s.Docker(t, "m1", "ps", "-q", "--filter", "label=com.docker.swarm.service.name="+service)
		_, err := s.TryDocker(t, 20*time.Second, "m1", "exec", id, "busybox", "nc", "-w", "2", server.Addr, "53", "-e", "/bin/busybox", "true")
		if out, _ := s.Skep(t, "m1", "explain", service, server.Addr+":53"); (err == nil) != want || strings.HasPrefix(out, "yes") != want {
			t.Errorf("%s connects to its DNS server: %v; skep explain says %s; want %t", service, err, out, want)
		}
	}
}

// teamNames checks that a team's service has only its team's names on a shared network, even if an admin writes it.
func teamNames(t *testing.T, s *harness.Swarm) {
	t.Helper()
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "--label", "skep.shared=true", "proxy")
	s.CreateService(t, "m1", "blog_h", []string{
		"--hostname", "db", "--network", "name=proxy,alias=web,alias=shop_cache,alias=blog_alias", "--constraint", "node.role==manager",
	})
	s.Docker(t, "m1", "service", "create", "--name", "shop_client", "--mode", "global", "--network", "proxy",
		"--no-resolve-image", testimage.V1)
	for _, n := range s.Nodes { // the node of a container knows more of its names
		for name, want := range map[string]bool{"blog_h": true, "blog_alias": true, "db": false, "web": false, "shop_cache": false} {
			if out, err := s.Exec(t, n.Name, "shop_client", "busybox", "timeout", "2", "testapp", "resolve", name); (err == nil) != want {
				t.Errorf("on %s, %s resolves to %q, %v", n.Name, name, out, err)
			}
		}
	}
}
