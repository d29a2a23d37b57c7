package dataplane

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
)

func TestRollingUpdateChangesFewSlots(t *testing.T) {
	backends := func(first, count int) netplan.Balance {
		b := netplan.Balance{VIP: netip.MustParseAddr("10.0.1.1")}
		for i := range count {
			b.Backends = append(b.Backends, netip.AddrFrom4([4]byte{10, 0, 1, byte(first + i)}))
		}
		return b
	}
	had := backends(2, 100)
	for step := range 200 {
		want := backends(2+(step+1)/2, 101-step%2)
		next := keepSlots(had, want)
		if changed := backendElements(next, had); len(changed) > 1 {
			t.Fatalf("step %d writes %d slots", step, len(changed))
		}
		if !slices.Equal(slices.SortedFunc(slices.Values(next.Backends), netip.Addr.Compare), want.Backends) {
			t.Fatalf("step %d has %v, want %v", step, next.Backends, want.Backends)
		}
		had = next
	}
}

func TestSlotsOutliveTheDaemon(t *testing.T) {
	l, _, _, _ := front(t)
	a := l.nodes[0]
	for _, host := range []int{5, 6, 7} {
		e := endpointOf(l.nodes[1], "n1", fmt.Sprint("extra", host), "s1", fmt.Sprint("10.0.1.", host), true)
		l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{e}})
	}
	l.removeEndpoint("n1", "web.1") // the last backend takes its slot
	l.wantClean()
	order := func() []netip.Addr {
		return a.sandboxes["client"].balancer.balances[netip.MustParseAddr("10.0.1.100")].Backends
	}
	before := order()
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if l.start(a); !slices.Equal(order(), before) || slices.IsSortedFunc(before, netip.Addr.Compare) {
		t.Errorf("the slots were %v, and are %v after a restart", before, order())
	}
	l.wantClean()
}
