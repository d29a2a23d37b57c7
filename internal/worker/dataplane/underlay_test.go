package dataplane

import (
	"net/netip"
	"os/exec"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// A cloud maps a public address to a server that has only a private one.
func TestDataPathAddressOfNAT(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 2)
	inside, outside := l.nodes[0], l.nodes[1]
	inside.addr = l.at(101)
	const translate = "add table ip cloud; add chain ip cloud out { type route hook output priority raw; }; " +
		"add rule ip cloud out ip daddr 192.0.2.101 ip daddr set 192.0.2.1"
	if out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+outside.path, "nft", translate).CombinedOutput(); err != nil {
		t.Fatalf("nft: %v\n%s", err, out)
	}
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: append(l.ingressEndpoints(),
		endpointOf(inside, "n1", "a1", "", "10.0.1.2", true), endpointOf(outside, "n1", "a2", "", "10.0.1.3", true))})
	l.attach(inside, "a1", "n1=10.0.1.2")
	l.attach(outside, "a2", "n1=10.0.1.3")
	l.wantProbed(1)
}

// The address of a VPN that is down is not taken for that of a NAT.
func TestLostDataPathAddress(t *testing.T) {
	n := newLab(t, 1).nodes[0]
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, step := range []struct{ change, addr, want string }{
		{"ip route add default via 192.0.2.250", "203.0.113.1", "192.0.2.1"},
		{"", "10.99.0.1", "10.99.0.1"},
		{"", "100.64.0.1", "100.64.0.1"},
		{"ip addr add 198.51.100.1/32 dev eth0", "198.51.100.1", "198.51.100.1"},
		{"ip addr del 198.51.100.1/32 dev eth0", "198.51.100.1", "198.51.100.1"},
	} {
		if out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+n.path, "sh", "-c", step.change).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", step.change, err, out)
		}
		if src, _, err := n.sourceFor(netip.MustParseAddr(step.addr)); err != nil || src.String() != step.want {
			t.Errorf("%+v: the source is %s, %v", step, src, err)
		}
	}
}
