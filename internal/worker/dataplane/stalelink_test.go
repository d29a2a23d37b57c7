package dataplane

import (
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel/kerneltest"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The kernel deletes the link of a container's former namespace in the background, also while the container restarts.
func TestStaleLinkVanishes(t *testing.T) {
	outer, inner := kerneltest.New(t), kerneltest.New(t)
	outer.Run("ip link add stale type veth peer name peer")
	stale, err := outer.Find("stale")
	if err != nil {
		t.Fatal(err)
	}
	outer.Run("ip link del peer")
	p := &port{
		sandbox: &sandbox{id: "web"}, name: "eth0", mtu: 1400,
		overlay: runtime.OverlayRequest{NetworkID: "n1", Address: netip.MustParsePrefix("10.0.1.9/24")},
	}
	if _, err := p.make(&kernel.Switch{Space: outer.Space}, inner.NS, 0, stale); err != nil {
		t.Fatal(err)
	}
	wantLinks(t, inner.Path, "eth0")
}
