package kernel

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
)

// ProbeDeviceName names the VXLAN device for probes. It has the identifier 0, which no network has.
func ProbeDeviceName(letters string) string { return DeviceName(letters, 0) }

// EnsureProbeDevice creates or repairs the device that sends and receives probes at the address and port of the VXLAN
// device with the index like. It is in no bridge. EnsureProbeDevice returns its index and the port.
func (f *Switch) EnsureProbeDevice(letters string, like, mtu int) (index, port int, err error) {
	name := ProbeDeviceName(letters)
	link, err := f.Handle.LinkByIndex(like)
	model, ok := link.(*netlink.Vxlan)
	if !ok {
		return 0, 0, fmt.Errorf("find the VXLAN device that %s follows: %w", name, err)
	}
	link, err = f.Find(name)
	if err != nil {
		return 0, 0, err
	}
	if have, ok := link.(*netlink.Vxlan); link != nil &&
		(!ok || !have.SrcAddr.Equal(model.SrcAddr) || have.Port != model.Port || have.MTU < mtu) {
		if err := f.Remove(link); err != nil {
			return 0, 0, fmt.Errorf("remove %s: %w", name, err)
		}
		link = nil
	}
	if link == nil {
		want := &netlink.Vxlan{
			LinkAttrs: netlink.NewLinkAttrs(), SrcAddr: model.SrcAddr, Port: model.Port, PortLow: FirstSourcePort, PortHigh: LastSourcePort,
		}
		want.Name, want.MTU, want.Namespace = name, mtu, netlink.NsFd(int(f.NS))
		if err := f.sockets.LinkAdd(want); err != nil {
			return 0, 0, fmt.Errorf("create %s: %w", name, err)
		}
		link, err = f.Handle.LinkByName(name)
		if err != nil {
			return 0, 0, fmt.Errorf("find %s: %w", name, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := f.Handle.LinkSetUp(link); err != nil {
			return 0, 0, fmt.Errorf("bring up %s: %w", name, err)
		}
	}
	return link.Attrs().Index, model.Port, nil
}
