package netplan

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

// The name of a service must keep resolving while it gets an IPv6 address.
func TestNewAddressKeepsNames(t *testing.T) {
	update := func(addrs ...string) *skepv1.NetworkUpdate {
		v := &skepv1.BalancedService{Id: "s", Name: "web", Virtual: true}
		for _, a := range addrs {
			v.Vips = append(v.Vips, &skepv1.VirtualAddress{NetworkId: "n", Addr: a})
		}
		e := &skepv1.OverlayEndpoint{Key: &skepv1.EndpointKey{NetworkId: "n", TaskId: "t"}, Addresses: addrs, Routable: true}
		return &skepv1.NetworkUpdate{Services: []*skepv1.BalancedService{v}, Endpoints: []*skepv1.OverlayEndpoint{e}}
	}
	s := NewState()
	s.Merge(update("10.0.0.2/24"))
	leaving := s.Merge(update("10.0.0.2/24", "fd00::2/64")).Leaving
	if len(leaving.GetRemovedServices())+len(leaving.GetRemovedEndpoints()) > 0 {
		t.Errorf("a new address removes %v", leaving)
	}
	if leaving := s.Merge(update("10.0.0.2/24")).Leaving; len(leaving.GetRemovedServices())+len(leaving.GetRemovedEndpoints()) != 2 {
		t.Errorf("a lost address removes only %v", leaving)
	}
}
