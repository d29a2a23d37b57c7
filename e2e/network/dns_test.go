package network

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestNames queries the DNS resolvers of containers directly.
func TestNames(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "back")
	t.Run("EachOther", func(t *testing.T) { testEachOther(t, s) })
	t.Run("WithoutDaemon", func(t *testing.T) { testNamesWithoutDaemon(t, s) })
}

// testEachOther checks that tasks resolve their peers on other nodes by host name, as members of a clustered
// application do.
func testEachOther(t *testing.T, s *harness.Swarm) {
	s.Docker(t, "m1", "service", "create", "--name", "kv", "--mode", "global", "--network", "back",
		"--hostname", "kv-{{.Node.Hostname}}", testimage.V1)
	defer s.Docker(t, "m1", "service", "rm", "kv")
	const format = `{{.State.Pid}} {{.Id}} {{.Name}} {{.Config.Hostname}} {{(index .NetworkSettings.Networks "back").IPAddress}}`
	pids, called := map[string]int{}, map[string][]string{} // by address
	for _, n := range s.Nodes {
		fields := strings.Fields(s.Docker(t, n.Name, "inspect", "--format", format, s.Docker(t, n.Name, "ps", "-q", "--filter", `name=kv\.`)))
		if len(fields) != 5 {
			t.Fatalf("container on %s: %q", n.Name, fields)
		}
		pid, err := strconv.Atoi(fields[0])
		if err != nil {
			t.Fatal(err)
		}
		pids[fields[4]], called[fields[4]] = pid, []string{fields[1][:12], strings.TrimPrefix(fields[2], "/"), fields[3]}
	}
	for from, pid := range pids {
		for addr, names := range called {
			for _, name := range names {
				harness.Eventually(t, 10*time.Second, fmt.Sprintf("%s finds %s by the name %s", from, addr, name), func() error {
					if got, err := lookUp(harness.NetNS(pid), "udp", name); err != nil || got != addr {
						return harness.Unexpected(got, err)
					}
					return nil
				})
			}
		}
	}
}

// testNamesWithoutDaemon resolves internal and external names continuously in a container whose node's daemon is
// killed and down for half a minute. No query may be lost.
func testNamesWithoutDaemon(t *testing.T, s *harness.Swarm) {
	node := s.Node(t, "m1")
	outside := netip.MustParseAddr("192.0.2.80")
	startResolver(t, s, "m1", outside)
	s.Docker(t, "m1", "service", "create", "--name", "web", "--network", "back", testimage.V1, "serve", ":80")
	s.Docker(t, "m1", "service", "create", "--name", "probe", "--network", "back", "--constraint", "node.role==manager",
		"--dns", node.Addr, testimage.V1)
	vip := s.Docker(t, "m1", "service", "inspect", "--format", "{{(index .Endpoint.VirtualIPs 0).Addr}}", "web")
	pid, err := strconv.Atoi(s.Docker(t, "m1", "inspect", "--format", "{{.State.Pid}}",
		s.Docker(t, "m1", "ps", "-q", "--filter", `name=probe\.`)))
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for name, want := range map[string]string{"web": strings.Split(vip, "/")[0], "example.org": outside.String()} {
		for _, network := range []string{"udp", "tcp"} {
			all.Go(func() {
				count := 0
				for ; ctx.Err() == nil; count++ {
					if got, err := lookUp(harness.NetNS(pid), network, name); err != nil || got != want {
						t.Errorf("%s: query %d over %s for %s: %q, %v, want %s", time.Now().Format("15:04:05.000"), count, network, name, got, err, want)
						return
					}
					time.Sleep(time.Millisecond)
				}
				t.Logf("%d queries over %s for %s", count, network, name)
			})
		}
	}
	s.Dev(t, "kill", "m1")
	t.Logf("%s daemon killed", time.Now().Format("15:04:05.000"))
	time.Sleep(30 * time.Second)
	s.Dev(t, "start", "m1")
	t.Logf("%s daemon started", time.Now().Format("15:04:05.000"))
	s.WantRunning(t, "m1", "web", 1, 30*time.Second)
	cancel()
	all.Wait()
}

// startResolver starts an upstream DNS server at a node's address that answers every query.
func startResolver(t *testing.T, s *harness.Swarm, node string, answer netip.Addr) {
	t.Helper()
	n := s.Node(t, node)
	var packets net.PacketConn
	var stream net.Listener
	err := harness.InNetNS(harness.NetNS(n.PID), func() (err error) {
		packets, err = net.ListenPacket("udp4", net.JoinHostPort(n.Addr, "53"))
		if err != nil {
			return err
		}
		stream, err = net.Listen("tcp4", net.JoinHostPort(n.Addr, "53"))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.Answer = append(m.Answer, &dns.A{
			Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: answer.AsSlice(),
		})
		_ = w.WriteMsg(m)
	})
	for _, server := range []*dns.Server{{PacketConn: packets, Handler: handler}, {Listener: stream, Handler: handler}} {
		ready := make(chan struct{})
		server.NotifyStartedFunc = func() { close(ready) }
		go func() { _ = server.ActivateAndServe() }()
		<-ready
		t.Cleanup(func() { _ = server.Shutdown() })
	}
}

// lookUp sends one query for a name to a container's resolver.
func lookUp(netns, network, name string) (string, error) {
	var conn net.Conn
	err := harness.InNetNS(netns, func() (err error) {
		conn, err = net.Dial(network, "127.0.0.11:53")
		return err
	})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	client := dns.Client{Net: network, Timeout: 5 * time.Second}
	m, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil {
		return "", err
	}
	if len(m.Answer) != 1 {
		return "", fmt.Errorf("%s with %d answers", dns.RcodeToString[m.Rcode], len(m.Answer))
	}
	a, ok := m.Answer[0].(*dns.A)
	if !ok {
		return "", fmt.Errorf("answer %v", m.Answer[0])
	}
	return a.A.String(), nil
}
