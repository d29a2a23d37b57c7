package kernel

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
)

// addVXLAN creates a VXLAN device. Docker Engine sometimes exits before it has deleted one of its own, which then keeps
// its port and VNI until the next boot. Such a device is deleted.
func addVXLAN(sockets *netlink.Handle, want *netlink.Vxlan) error {
	conflict := sockets.LinkAdd(want)
	if !errors.Is(conflict, syscall.EEXIST) {
		return conflict
	}
	links, err := sockets.LinkList()
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	for _, link := range links {
		have, isVXLAN := link.(*netlink.Vxlan)
		isInTheWay := isVXLAN && have.VxlanId == want.VxlanId && have.Port == want.Port
		if !isInTheWay || !isLeftByDocker(have) {
			continue
		}
		if err := sockets.LinkDel(have); err != nil {
			return fmt.Errorf("delete %s, which Docker has left: %w", have.Name, err)
		}
		return sockets.LinkAdd(want)
	}
	return conflict
}

// isLeftByDocker reports whether a device is an unused one of Docker Engine. Those in use are in other namespaces.
func isLeftByDocker(device *netlink.Vxlan) bool {
	isUnused := device.Flags&net.FlagUp == 0 && device.MasterIndex == 0
	return isUnused && strings.HasPrefix(device.Name, fmt.Sprintf("vx-%06x-", device.VxlanId))
}
