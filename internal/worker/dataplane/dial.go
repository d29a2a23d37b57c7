package dataplane

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// DialLoopback connects to a TCP port at the loopback address in the network namespace of a container's process.
func (d *Dataplane) DialLoopback(ctx context.Context, pid int, port uint16) (c net.Conn, err error) {
	err = kernel.WithinPath(fmt.Sprintf("/proc/%d/ns/net", pid), func(netns.NsHandle) error {
		// With a literal address, the dialer creates its socket on the calling thread.
		var dialer net.Dialer
		var err4, err6 error
		c, err4 = dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port).String())
		if err4 == nil {
			return nil
		}
		c, err6 = dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(netip.IPv6Loopback(), port).String())
		if err6 == nil {
			return nil
		}
		return err4
	})
	return c, err
}
