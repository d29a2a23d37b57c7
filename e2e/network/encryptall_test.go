package network

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

func runExternal(t *testing.T, o *harness.ExternalHost, args ...string) (string, error) {
	t.Helper()
	return harness.Try(t, time.Minute, "nsenter", append([]string{"--net=" + o.NetNS, o.App}, args...)...)
}

// wantClientIPSeen waits until the whois server is reachable through each node and sees the external host's address.
func wantClientIPSeen(t *testing.T, o *harness.ExternalHost, s *harness.Swarm, port int) {
	t.Helper()
	for _, n := range s.Nodes {
		for _, network := range []string{"tcp", "udp"} {
			harness.Eventually(t, 30*time.Second, fmt.Sprintf("%s through %s shows the client", network, n.Name), func() error {
				answers, err := whoisAnswers(runExternal(t, o, "who", network, "0", fmt.Sprintf("%s:%d", n.Addr, port)))
				if err != nil || len(answers) == 0 || slices.ContainsFunc(answers, func(a answer) bool { return a.client != o.Addr.String() }) {
					return harness.Unexpected(fmt.Sprint(answers), err)
				}
				return nil
			})
		}
	}
}

// optionsOf returns the encryption method and port of a network, or "" if it is unencrypted.
func optionsOf(t *testing.T, s *harness.Swarm, m, network string) (how string, port uint16) {
	t.Helper()
	out := s.Docker(t, m, "network", "inspect", "--format", `{{index .Options "skep.encryption"}} {{index .Options "skep.encryption.port"}}`,
		network)
	_, _ = fmt.Sscan(out, &how, &port) // nothing in them
	return how, port
}

// captureWire captures on the LAN and classifies packets: those between nodes that contain the text (clear), those of
// the external host that contain it (client), and encrypted ones (sealed).
func captureWire(t *testing.T, o *harness.ExternalHost, s *harness.Swarm, text string, port uint16) *capture {
	t.Helper()
	node := map[netip.Addr]bool{}
	for _, n := range s.Nodes {
		node[netip.MustParseAddr(n.Addr)] = true
	}
	return captureIn(t, o.NetNS, func(packet []byte) []string {
		if len(packet) < 14+28 || binary.BigEndian.Uint16(packet[12:]) != unix.ETH_P_IP {
			return nil
		}
		p := packet[14:]
		from, to := netip.AddrFrom4([4]byte(p[12:])), netip.AddrFrom4([4]byte(p[16:]))
		with := bytes.Contains(packet, []byte(text))
		switch {
		case with && (from == o.Addr && node[to] || node[from] && to == o.Addr):
			return []string{"client"}
		case with:
			return []string{"clear"}
		case node[from] && node[to] && p[9] == unix.IPPROTO_UDP && binary.BigEndian.Uint16(p[22:]) == port:
			return []string{"sealed"}
		}
		return nil
	})
}

// TestEncryptAll loads the published ports of a swarm that encrypts all networks, while keys rotate and daemons are
// killed. Client IPs are preserved, no request is lost, and no traffic between nodes is unencrypted.
func TestEncryptAll(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2, "--encrypt-all")
	m, w := s.ByRole("manager")[0], s.ByRole("worker")
	s.LoadImages(t)
	o := s.NewExternalHost(t)
	how, port := optionsOf(t, s, m, "ingress")
	if how == "" {
		t.Fatal("the ingress network is not encrypted")
	}
	t.Logf("the ingress network is encrypted by %s on port %d", how, port)
	s.Docker(t, m, "service", "create", "-d", "--name", "who", "--constraint", "node.hostname=="+w[0], "--publish", "8081:80/tcp",
		"--publish", "8081:80/udp",
		testimage.V1, "whois", ":80")
	s.Docker(t, m, "service", "create", "-d", "--name", "api", "--constraint", "node.hostname=="+w[0], "--publish", "8080:80",
		testimage.V1, "serve", ":80")
	s.WantRunning(t, m, "who", 1, 60*time.Second)
	s.WantRunning(t, m, "api", 1, 60*time.Second)
	wantClientIPSeen(t, o, s, 8081)

	const secret = "CANARY-at-a-published-port"
	c := captureWire(t, o, s, secret, port)
	results := make(chan string, len(s.Nodes))
	for _, n := range s.Nodes {
		go func() {
			out, err := runExternal(t, o, "load", "http://"+n.Addr+":8080/"+secret, "8s", "60")
			if err != nil {
				out += err.Error()
			}
			results <- n.Name + ": " + out
		}()
	}
	for range 5 {
		harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "net", "rotate-keys")
	}
	for _, n := range w { // one that forwards to the task, and the task's own
		s.Dev(t, "kill", n)
		s.Dev(t, "start", n)
	}
	s.Refresh(t)
	for range s.Nodes {
		out := <-results
		t.Log(strings.TrimSpace(out))
		if !strings.Contains(out, " 0 failed") {
			t.Errorf("load while keys were changed and daemons killed: %s", out)
		}
	}
	harness.Eventually(t, 20*time.Second, "the capture has client traffic and encrypted traffic", func() error {
		client, all := c.count("client")
		if sealed, _ := c.count("sealed"); client == 0 || sealed == 0 {
			return fmt.Errorf("%d and %d of %d", client, sealed, all)
		}
		return nil
	})
	if bare, all := c.count("clear"); bare != 0 {
		t.Errorf("%d of %d packets between nodes are unencrypted", bare, all)
	}
	wantClientIPSeen(t, o, s, 8081)
	if out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "net", "check"); err != nil {
		t.Errorf("skep net check: %v\n%s", err, out)
	}
}

// testEncryptedIngress recreates the ingress network of a running swarm with encryption, and then without.
func testEncryptedIngress(t *testing.T, s *harness.Swarm, m string) {
	o := s.NewExternalHost(t)
	for i, create := range [][]string{{"--opt", "encrypted"}, nil} {
		s.Pipe(t, m, "y\n", "network", "rm", "ingress")
		s.Docker(t, m, append(append([]string{"network", "create", "-d", "overlay", "--ingress"}, create...), "ingress")...)
		name := fmt.Sprint("edge", i)
		s.Docker(t, m, "service", "create", "-d", "--name", name, "--constraint", "node.hostname=="+s.ByRole("worker")[0],
			"--publish", "8085:80/tcp",
			"--publish", "8085:80/udp", testimage.V1, "whois", ":80")
		s.WantRunning(t, m, name, 1, 30*time.Second)
		if how, _ := optionsOf(t, s, m, "ingress"); (how != "") != (create != nil) {
			t.Errorf("created with %q the ingress network is encrypted by %q", create, how)
		}
		wantClientIPSeen(t, o, s, 8085)
		s.Docker(t, m, "service", "rm", name)
		harness.Eventually(t, 30*time.Second, "the tasks are gone", func() error {
			if left := s.Docker(t, s.ByRole("worker")[0], "ps", "-aq", "--filter", "label=com.docker.swarm.service.name="+name); left != "" {
				return fmt.Errorf("containers are left: %s", left)
			}
			return nil
		})
	}
}
