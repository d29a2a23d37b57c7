package load

import (
	"errors"
	"net"

	"github.com/vishvananda/netlink"
)

// outerLinks returns the host's physical network interfaces. Bridges, tunnels and container links are excluded
// because they would count the same traffic twice. In a network namespace without physical interfaces, it returns
// the veth links that are not attached to a bridge.
func outerLinks() map[string]bool {
	all, err := netlink.LinkList()
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil
	}
	cards, ends := map[string]bool{}, map[string]bool{}
	for _, l := range all {
		switch a := l.Attrs(); {
		case a.Flags&net.FlagLoopback != 0:
		case l.Type() == "device":
			cards[a.Name] = true
		case l.Type() == "veth" && a.MasterIndex == 0:
			ends[a.Name] = true
		}
	}
	if len(cards) > 0 {
		return cards
	}
	return ends
}
