package dataplane

import (
	"flag"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

var update = flag.Bool("update", false, "rewrite the rule sets in testdata/rules")

// TestRuleSets compares every table of a node that uses all features with testdata/rules, in nft's syntax.
func TestRuleSets(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("needs nft: make deps-unit")
	}
	l := newLab(t, 1)
	n := l.nodes[0]
	if !n.preservesSource {
		t.Skip("the kernel cannot preserve client addresses")
	}
	l.rename(n, "skep0a1b2c3d")

	// Service web has a task here and one on a second node, a third is a Docker Engine.
	networks := nets()[:2]
	networks[0].Subnets = append(networks[0].Subnets, &skepv1.OverlaySubnet{Subnet: "fd00:0::/64", Gateway: "fd00::1"})
	networks[1].Subnets = append(networks[1].Subnets, &skepv1.OverlaySubnet{Subnet: "fd00:1::/64", Gateway: "fd00:1::1"})
	networks[1].Closed = true
	service := web(8080)
	service.Vips = append(service.Vips, &skepv1.VirtualAddress{NetworkId: "n1", Addr: "fd00:1::64/64"})
	engine := endpointOf(n, "ingress", "node3", "", "10.0.0.202", true)
	engine.Name, engine.NodeId, engine.NodeAddr, engine.LeadsToPublished = "", "node3", "192.0.2.3", true
	u := &skepv1.NetworkUpdate{
		Complete: true, Version: 1, Networks: networks, Services: []*skepv1.BalancedService{service},
		Endpoints: []*skepv1.OverlayEndpoint{engine},
		Node: &skepv1.LocalNode{
			Id: n.id, DataAddr: n.addr.String(), IngressAddr: "10.0.0.200/24", IngressAddr6: "fd00::c8/64", KeepsUdp6Source: true,
		},
		Policies: []*skepv1.ServicePolicy{{ServiceId: "s1", Sources: []*skepv1.AllowedSource{
			{NetworkId: "ingress", Ports: []*skepv1.AllowedPort{{Protocol: 6, From: 80}, {Protocol: 17, From: 80}}},
			{NetworkId: "n1", ServiceId: "s1", Ports: []*skepv1.AllowedPort{{Protocol: 6, From: 7000, To: 7010}, {Protocol: 17, From: 7000}}},
		}}},
	}
	for host, node := range map[int]string{3: n.id, 4: "node2"} {
		for segment, network := range []string{"ingress", "n1"} {
			e := dual(n, network, "web."+node, "s1", segment, host)
			e.NodeId = node
			if node != n.id {
				e.NodeAddr = "192.0.2.2"
			}
			u.Endpoints = append(u.Endpoints, e)
		}
	}
	if err := n.Apply(t.Context(), u); err != nil {
		t.Fatal(err)
	}
	task, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "web." + n.id, Name: "web.1", Mode: "bridge",
		Overlays: []runtime.OverlayRequest{
			{NetworkID: "ingress", Name: "ingress", Address: netip.MustParsePrefix("10.0.0.3/24"), Address6: netip.MustParsePrefix("fd00::3/64")},
			{NetworkID: "n1", Name: "front", Address: netip.MustParsePrefix("10.0.1.3/24"), Address6: netip.MustParsePrefix("fd00:1::3/64")},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	// A container without networks of the swarm publishes ports of this node alone.
	_, err = n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "plain", Name: "plain", Mode: "bridge", Ports: []runtime.PortBinding{
		{Protocol: "tcp", ContainerPort: 80, HostPort: 8081},
		{Protocol: "udp", ContainerPort: 53, HostPort: 8053, HostIP: netip.MustParseAddr("127.0.0.1")},
	}})
	if err != nil {
		t.Fatal(err)
	}
	// Another firewall drops unknown traffic until an administrator runs `skep net allow`.
	runNFT(t, n.path, "-f", "-", "table inet other {\nchain forward {\ntype filter hook forward priority filter; policy drop;\n}\n}\n")
	if _, err := n.Allow(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	l.wantClean()

	found := map[string]bool{}
	for place, path := range map[string]string{"node": n.path, "mesh": n.meshNS(), "task": task.NetNS, "switch": n.switchNS()} {
		for line := range strings.SplitSeq(strings.TrimSpace(runNFT(t, path, "list", "tables", "")), "\n") {
			name := strings.ReplaceAll(strings.TrimPrefix(line, "table "), " ", "-")
			file := filepath.Join("testdata", "rules", place+"-"+strings.Replace(name, n.bridge, "skep", 1)+".nft")
			found[file] = true
			t.Run(filepath.Base(file), func(t *testing.T) {
				sameTable(t, file, runNFT(t, path, append([]string{"list"}, append(strings.Fields(line), "")...)...))
			})
		}
	}
	known, err := filepath.Glob("testdata/rules/*.nft")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range known {
		if !found[file] {
			t.Errorf("there is no table like %s", file)
		}
	}
}

// rename restarts a node's Dataplane with a bridge name that does not depend on the test's directory.
func (l *lab) rename(n *labNode, bridge string) {
	l.t.Helper()
	if err := n.Destroy(l.t.Context()); err != nil {
		l.t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		l.t.Fatal(err)
	}
	l.bridge = bridge
	// regardless of the host's setting
	err := kernel.WithinPath(n.path, func(netns.NsHandle) error { return kernel.Sysctl("net/ipv4/ip_forward", "1") })
	if err != nil {
		l.t.Fatal(err)
	}
	l.start(n)
}

// runNFT runs the program nft in a namespace; the last argument is its input.
func runNFT(t *testing.T, path string, args ...string) string {
	t.Helper()
	var out []byte
	last := len(args) - 1
	err := kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		c := exec.CommandContext(t.Context(), "nft", append([]string{"-s"}, args[:last]...)...)
		c.Stdin = strings.NewReader(args[last])
		out, err = c.CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("nft %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// sameTable compares a table with a file, ignoring rule digests and the resolver's ephemeral ports.
func sameTable(t *testing.T, file, have string) {
	t.Helper()
	have = regexp.MustCompile(` comment "[0-9a-f]{16}"`).ReplaceAllString(have, "")
	have = regexp.MustCompile(`127\.0\.0\.11:\d+`).ReplaceAllString(have, "127.0.0.11:PORT")
	// Their rules are ordered by digests, which depend on the ports.
	have = regexp.MustCompile(`(?m)^(.* udp dport 53 .*)\n(.* tcp dport 53 .*)$`).ReplaceAllString(have, "$2\n$1")
	if *update {
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(have), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(have, "\n")); diff != "" {
		t.Errorf("%s (-file +kernel; rewrite it with -update):\n%s", file, diff)
	}
}
