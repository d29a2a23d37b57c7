package network

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const secondServer, thirdServer = "203.0.113.2", "203.0.113.3"

// blockWireGuard makes a host drop what arrives at the ports of WireGuard networks, as a provider's filter does, until
// the result is called.
func (s *sites) blockWireGuard(host string) (open func()) {
	s.t.Helper()
	s.sh(host, "nft 'table ip provider { chain in { type filter hook input priority 0; udp dport 21820-22819 drop; }; }'")
	return func() { s.sh(host, "nft delete table ip provider") }
}

// underRequests sends requests to port 8080 of some servers while change runs, and fails if any is lost.
func (s *sites) underRequests(change func(), addrs ...string) {
	s.t.Helper()
	var nodes []harness.Node
	for _, addr := range addrs {
		s.wantPublished(addr)
		nodes = append(nodes, harness.Node{Addr: addr})
	}
	traffic := harness.NewTraffic(s.path(wan), nodes, 8080)
	traffic.Start(2)
	defer func() {
		traffic.Stop()
		total := traffic.Total()
		s.t.Logf("requests: %+v", total)
		if total.Lost > 0 || total.Sent == 0 {
			s.t.Errorf("lost requests: %q", traffic.Failures())
		}
	}()
	change()
}

func (s *sites) wantEncryption(network, want string) {
	s.t.Helper()
	if method, _ := optionsOf(s.t, &s.Swarm, "m1", network); method != want {
		s.t.Errorf("network %s is encrypted by %q, want %q", network, method, want)
	}
}

// TestPublicAddresses gives a running server at a public address a second one, with default flags.
func TestPublicAddresses(t *testing.T) {
	t.Parallel()
	s := newSites(t)
	s.addHost("w1", wan, secondServer)
	s.wantOnlyEncrypted(wan)
	s.up("m1")
	s.deploy("m1")
	first := s.tasks["m1"]
	s.up("w1", "--no-swarm")
	s.Docker(t, "w1", "load", "-i", harness.Images(t))

	open := s.blockWireGuard("w1")
	token := s.Docker(t, "m1", "swarm", "join-token", "-q", "worker")
	out, err := s.tryUp("w1", "--join", token, firstServer)
	if err == nil || !strings.Contains(out, "allow UDP ports 21820-22819") {
		t.Fatalf("the join over a blocked path: %v", harness.Unexpected(out, err))
	}
	if nodes := s.Docker(t, "m1", "node", "ls", "--format", "{{.Hostname}}"); nodes != "m1" {
		t.Errorf("the failed join has left the nodes %q", nodes)
	}
	s.wantEncryption("back", "")
	open()

	s.underRequests(func() {
		out, err := s.tryUp("w1", "--join", token, firstServer)
		if err != nil || !strings.Contains(out, "the swarm encrypts its overlay traffic") {
			t.Fatal(harness.Unexpected(out, err))
		}
	}, firstServer)
	s.findTasks()
	if s.tasks["m1"] != first {
		t.Error("the join has replaced a task")
	}
	s.wantPaths("w1", "m1")
	s.wantPublished(secondServer)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "later")
	harness.Eventually(t, 10*time.Second, "a new network gets WireGuard", func() error {
		method, _ := optionsOf(t, &s.Swarm, "m1", "later")
		return harness.Contains(method, "wireguard")
	})
}

// TestSitesStatefulFirewalls joins two servers whose firewalls accept only the management port, and replies.
func TestSitesStatefulFirewalls(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newSites(t)
	s.addHost("w1", wan, secondServer)
	s.wantOnlyEncrypted(wan)
	for _, host := range []string{"m1", "w1"} {
		s.sh(host, "nft 'table ip provider { chain in { type filter hook input priority 0; ip protocol udp ct state new iifname eth0 drop; }; }'")
	}
	s.up("m1")
	s.join("w1", "worker", firstServer)
	s.deploy("w1")
	s.wantPaths("m1", "w1")
	s.wantPublished(firstServer)
}

// TestSitesEncryptInPlace encrypts a swarm of three public servers that sends its traffic unencrypted, as one of 1.2.0
// does.
func TestSitesEncryptInPlace(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	s := newSites(t)
	s.addHost("w1", wan, secondServer)
	s.addHost("w2", wan, thirdServer)
	s.up("m1", "--encrypt-all=false")
	s.join("w1", "worker", firstServer)
	s.join("w2", "worker", firstServer)
	s.deploy("w1")
	s.Docker(t, "m1", "service", "update", "--quiet", "--replicas", "2", "--constraint-rm", "node.hostname==w1", "web")
	s.wantEncryption("back", "")
	s.WantProblem(t, "m1", time.Minute)

	s.sh("m1", `api() { curl -fsS --noproxy '*' --unix-socket %s "$@"; }
		api -d "$(docker -H unix://%[1]s info --format '{{json .Swarm.Cluster.Spec}}' | sed 's/"skep.encrypt":"none"//')" \
			-H Content-Type:application/json \
			"http://localhost/swarm/update?version=$(docker -H unix://%[1]s info --format '{{.Swarm.Cluster.Version.Index}}')"`,
		s.Node(t, "m1").Socket)
	s.WantProblem(t, "m1", time.Minute, "back", "ingress", "skep net encrypt")
	if out, err := s.Skep(t, "m1", "net", "encrypt", "--off"); err != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	s.WantProblem(t, "m1", time.Minute)

	containers := s.Docker(t, "m1", "service", "ps", "-q", "api", "web")
	s.underRequests(func() {
		open := s.blockWireGuard("w2")
		out, err := s.Skep(t, "m1", "net", "encrypt")
		if err == nil || !strings.Contains(out, "nothing was changed") || !strings.Contains(out, "w2 (") {
			t.Errorf("skep net encrypt over a blocked path: %v", harness.Unexpected(out, err))
		}
		s.wantEncryption("back", "")
		open()
		began := time.Now()
		out, err = s.Skep(t, "m1", "net", "encrypt")
		if err != nil {
			t.Fatal(harness.Unexpected(out, err))
		}
		t.Logf("after %.1f s: %s", time.Since(began).Seconds(), out)
	}, firstServer, secondServer, thirdServer)

	s.wantOnlyEncrypted(wan)
	s.wantEncryption("back", "wireguard-vxlan")
	s.wantPaths("m1", "w1", "w2")
	s.wantPaths("w1", "w2")
	s.wantPublished(thirdServer)
	if now := s.Docker(t, "m1", "service", "ps", "-q", "api", "web"); now != containers {
		t.Errorf("the tasks were %q, and are now %q", containers, now)
	}
	s.kill("w1")
	s.up("w1")
	s.wantPaths("w1", "m1", "w2")
	s.WantProblem(t, "m1", time.Minute)
	s.WantNetCheckClean(t, "m1")
}
