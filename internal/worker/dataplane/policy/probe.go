package policy

import (
	"net/netip"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Probe tests whether the kernel supports everything that the rules need, in a temporary namespace at path.
func Probe(path string) error {
	ports := netplan.Reach{
		Ports: []netplan.PortRange{{Protocol: unix.IPPROTO_TCP, From: 1, To: 2}, {Protocol: unix.IPPROTO_UDP, From: 53, To: 53}},
	}
	addrs := []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::2")}
	guard := &netplan.Guard{AnySource: ports, Relations: []netplan.Relation{{In: ports, Out: netplan.Reach{All: true}, Addresses: addrs}}}
	return kernel.TryWithin(path, func(ns netns.NsHandle) error {
		for _, routed := range []bool{false, true} {
			rules := switchRuleset(routed, []Port{{Link: "probe", Addr: addrs[0], Addr6: addrs[1]}}, []*netplan.Guard{guard})
			if err := rules.Write(ns); err != nil {
				return err
			}
		}
		return nil
	})
}
