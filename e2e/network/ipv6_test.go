package network

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestEnableIPv6 adds IPv6 to the ingress network of a swarm whose services are running.
func TestEnableIPv6(t *testing.T) {
	if _, err := os.Stat("/proc/net/if_inet6"); err != nil {
		t.Skip("the kernel has no IPv6")
	}
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	m, worker, app := s.ByRole("manager")[0], s.ByRole("worker")[0], harness.TestApp(t)
	s.LoadImages(t)
	six := addIPv6Addresses(t, s)
	s.Docker(t, m, "service", "create", "--name", "who", "--constraint", "node.hostname=="+worker, "--stop-grace-period", "1s",
		"--publish", "9500:80/tcp", "--publish", "9500:80/udp", "--publish", "mode=host,published=9501,target=81",
		"--publish", "mode=host,published=9501,target=81,protocol=udp", testimage.V1, "whois", ":80", ":81")
	s.WantRunning(t, m, "who", 1, time.Minute)
	tasks := s.Docker(t, m, "service", "ps", "--quiet", "who")
	bound := []string{
		"service", "create", "--detach", "--name", "bound", "--constraint", "node.hostname==" + worker, "--stop-grace-period", "1s",
		"--publish", "9502:80/udp", "--label", "skep.publish.address=9502/udp=" + six[worker], testimage.V1, "whois", ":80",
	}
	s.WantRefused(t, m, "skep net enable-ipv6", bound...)

	for _, want := range []string{"now has the IPv6 subnet fd", "already has the IPv6 subnet fd"} {
		if out, err := s.TrySkep(t, 2*time.Minute, m, "net", "enable-ipv6"); err != nil || !strings.Contains(out, want) {
			t.Fatalf("want %q: %v\n%s", want, err, out)
		}
	}
	seesClient := func(from, to, network, port string) error {
		answers, err := askWhois(t, s, app, from, network, 0, net.JoinHostPort(six[to], port))
		if err != nil || len(answers) == 0 || answers[0].client != six[from] {
			return harness.Unexpected(fmt.Sprint(network, " port ", port, " of ", to, ": ", answers), err)
		}
		return nil
	}
	for _, network := range []string{"tcp", "udp"} {
		err := errors.Join(
			seesClient(m, worker, network, "9500"), seesClient(worker, m, network, "9500"), seesClient(m, worker, network, "9501"))
		if err != nil {
			t.Error(err)
		}
	}
	if now := s.Docker(t, m, "service", "ps", "--quiet", "who"); now != tasks {
		t.Errorf("the tasks were %q, and are %q", tasks, now)
	}
	s.Docker(t, m, bound...)
	harness.Eventually(t, time.Minute, "the bound port answers", func() error { return seesClient(m, worker, "udp", "9502") })
}

// addIPv6Addresses gives each node an IPv6 address, and returns them by node.
func addIPv6Addresses(t *testing.T, s *harness.Swarm) map[string]string {
	t.Helper()
	six := map[string]string{}
	for i, n := range s.Nodes {
		six[n.Name] = fmt.Sprintf("fd00:99::%d", i+1)
		script := "set -e; sysctl -qw net.ipv6.conf.all.disable_ipv6=0 || true; dev=$(ip -o -4 addr show to " + n.Addr +
			" | awk '{print $2}'); " +
			"ip -6 addr add " + six[n.Name] + "/64 dev $dev nodad"
		harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, n.Name, "--", "sh", "-c", script)
	}
	return six
}
