package dataplane

import (
	"os/exec"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

// A cloud maps a public address to a server that has only a private one.
func TestDataPathAddressOfNAT(t *testing.T) {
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
