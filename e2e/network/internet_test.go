package network

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// newHomes returns the public manager m1, and the hosts w1 and w3 behind the routers r1 and r2.
func newHomes(t *testing.T, translate string) *sites {
	t.Helper()
	s := newSites(t)
	s.addRouter("r1", "203.0.113.11", translate)
	s.addRouter("r2", "203.0.113.12", translate)
	s.addHost("w1", "r1", "192.168.1.1")
	s.addHost("w3", "r2", "192.168.1.3")
	s.wantOnlyEncrypted(wan)
	s.wantOnlyEncrypted("r1")
	return s
}

// newInternetSwarm is newHomes with a swarm and its services.
func newInternetSwarm(t *testing.T, translate string) *sites {
	t.Helper()
	s := newHomes(t, translate)
	s.up("m1", "--internet")
	s.join("w1", "worker", firstServer)
	s.join("w3", "worker", firstServer)
	s.deploy("w1")
	s.wantPaths("m1", "w1", "w3")
	s.wantPublished(firstServer)
	return s
}

// TestInternet has a public manager, two nodes in one home and one in another.
func TestInternet(t *testing.T) {
	t.Parallel()
	s := newInternetSwarm(t, "masquerade")
	s.wantPaths("w1", "w3")
	s.addHost("w2", "r1", "192.168.1.2")
	s.up("w2", "--no-swarm")
	s.Docker(t, "w2", "load", "-i", harness.Images(t)) // or it may look up the registry's name
	s.join("w2", "worker", firstServer)
	s.findTasks()
	s.wantPaths("w2", "m1", "w1")
	// The outer port of their router leads to w1.
	s.WantProblem(t, "m1", time.Minute, "network back", "w2 (", "w3 (", "both are behind NAT")
}

func TestSitesNewAddress(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newInternetSwarm(t, "masquerade")
	s.wantPaths("w1", "w3")
	s.sh("r2", "ip addr flush dev eth0; ip addr add 203.0.113.22/24 dev eth0")
	s.wantPaths("m1", "w3")
	s.wantPaths("w1", "w3")
	s.WantProblem(t, "m1", time.Minute)
	s.WantNetCheckClean(t, "m1")
	s.wantPaths("w3", "m1", "w1")
}

// TestSitesIdle stops all daemons, and so all probes, for longer than routers keep a flow and WireGuard a session.
func TestSitesIdle(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newInternetSwarm(t, "masquerade")
	for _, n := range s.Nodes {
		s.kill(n.Name)
	}
	time.Sleep(5 * time.Minute)
	s.wantPaths("m1", "w1", "w3")
	s.wantPaths("w1", "w3")
	s.wantPublished(firstServer)
}

func TestSitesRandomPorts(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newInternetSwarm(t, "masquerade fully-random")
	s.WantProblem(t, "m1", time.Minute, "network back", "w1 (", "w3 (", "both are behind NAT", "VPN")
	if out, err := s.Skep(t, "m1", "net", "check"); err == nil || !strings.Contains(out, "both are behind NAT") {
		t.Errorf("skep net check: %v", harness.Unexpected(out, err))
	}
}

// TestSitesFailover has a manager behind a cloud's 1:1 NAT, and two workers in one home, of which one has a firewall.
func TestSitesFailover(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newHomes(t, "masquerade")
	s.addHost("w2", "r1", "192.168.1.2")
	s.addHost("m2", wan, "203.0.113.2")
	s.addHost("m3", "r2", "192.168.1.5")
	s.sh("r2", "nft add rule ip router mapped iifname eth0 dnat to 192.168.1.5")
	s.up("m1", "--internet")
	s.join("m2", "manager", firstServer)
	for _, host := range []string{"m3", "w1", "w2"} {
		s.join(host, "worker", firstServer)
	}
	s.sh("w2", "iptables -P INPUT DROP; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT")
	if out, err := s.Skep(t, "w2", "net", "allow"); err != nil {
		t.Fatal(harness.Unexpected(out, err))
	}

	s.WantRefused(t, "m1", "--advertise-addr 203.0.113.12", "node", "promote", "m3")
	harness.Run(t, "nsenter", s.command("m3", "down")...)
	s.up("m3", "--advertise-addr", "203.0.113.12")
	harness.Eventually(t, 30*time.Second, "m3 is promoted", func() error {
		_, err := s.TryDocker(t, time.Minute, "m1", "node", "promote", "m3")
		return err
	})
	s.WantManagers(t, 3, []string{"m1", "m2", "m3"})
	s.deploy("w1")
	s.wantPaths("w1", "m1", "m2", "m3", "w2")
	if rules := s.sh("w2", "iptables -S INPUT"); strings.Contains(rules, "4789") || !strings.Contains(rules, "21821") {
		t.Errorf("the firewall must admit WireGuard and no VXLAN:\n%s", rules)
	}

	s.kill("m1")
	s.DockerAfterElection(t, "m2", "node", "update", "--label-add", "elected=true", "m2")
	s.up("m1", "--internet")
	s.kill("w1")
	s.up("w1")
	s.WantProblem(t, "m2", time.Minute)
	s.wantPaths("w1", "m1", "m2", "m3", "w2")
	s.wantPublished("203.0.113.12")
	s.WantNetCheckClean(t, "m2")
}

func TestSitesExistingSwarm(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newHomes(t, "masquerade")
	s.up("m1")
	harness.Eventually(t, 30*time.Second, "the refusal names the network", func() error {
		out, _ := s.tryUp("m1", "--internet")
		return harness.Contains(out, "encrypt ingress with `skep net encrypt`")
	})
	if out, err := s.Skep(t, "m1", "net", "encrypt"); err != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	s.join("w1", "worker", firstServer)
	s.up("m1", "--internet")
	if got := s.Docker(t, "m1", "info", "--format", "{{.Swarm.Cluster.Spec.Dispatcher.HeartbeatPeriod}}"); got != "5s" {
		t.Errorf("the heartbeat period is %s", got)
	}
	s.deploy("w1")
	s.wantPaths("m1", "w1")
	s.wantPublished(firstServer)
	s.WantNetCheckClean(t, "m1")
}

// TestSitesVPN connects the homes that TestSitesRandomPorts cannot, by a VPN whose hub is m1.
func TestSitesVPN(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newHomes(t, "masquerade fully-random")
	s.sh("m1", "sysctl -w net.ipv4.ip_forward=1")
	hubLink, hubKey := s.startVPN("m1", "10.99.0.1")
	s.up("m1", "--advertise-addr", "10.99.0.1")
	for i, host := range []string{"w1", "w3"} {
		addr := fmt.Sprint("10.99.0.", i+2)
		link, key := s.startVPN(host, addr)
		s.sh("m1", "wg set %s peer %s allowed-ips %s/32", hubLink, key, addr)
		s.sh(host, "wg set %s peer %s allowed-ips 10.99.0.0/24 endpoint %s:51820 persistent-keepalive 25", link, hubKey, firstServer)
		s.join(host, "worker", "10.99.0.1")
	}
	s.deploy("w1")
	s.wantPaths("w1", "m1", "w3")
	s.wantPublished(firstServer)
	s.WantNetCheckClean(t, "m1")

	// Without the VPN, the devices that this check repairs and the probes that it sends must not use the public interface.
	s.sh("m1", "ip link del %s", hubLink)
	if out, err := s.Skep(t, "m1", "net", "check"); err == nil {
		t.Errorf("skep net check finds nothing without the VPN:\n%s", out)
	}
}

// startVPN gives a host a WireGuard interface, and returns its name and public key.
func (s *sites) startVPN(host, addr string) (link, key string) {
	s.t.Helper()
	link = "wg" + strings.TrimPrefix(s.namespace(host), "sk") // unique, because all hosts share the directory of control sockets
	cmd := exec.CommandContext(s.t.Context(), "nsenter", "--net="+s.path(host), "wireguard-go", "--foreground", link)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = cmd.Wait() }) // the signal is its error
	harness.Eventually(s.t, 10*time.Second, "wireguard-go answers", func() error {
		_, err := harness.Try(s.t, time.Minute, "nsenter", "--net="+s.path(host), "wg", "show", link)
		return err
	})
	return link, s.sh(host, `l=%s; wg genkey | wg set $l listen-port 51820 private-key /dev/stdin
		ip addr add %s/24 dev $l; ip link set $l mtu 1280 up; wg show $l public-key`, link, addr)
}
