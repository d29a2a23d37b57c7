package containerd

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/nsthread"
)

// dialTimeout bounds the attempts of DialPort.
const dialTimeout = 10 * time.Second

// DialPort implements runtime.PortDialer.
func (e *Engine) DialPort(ctx context.Context, ref string, port uint16) (conn net.Conn, _ error) {
	c, err := e.Inspect(ctx, ref)
	if err != nil {
		return nil, err
	}
	name := strings.TrimPrefix(c.Name, "/")
	if !c.State.Running || c.State.Pid == 0 {
		return nil, model.Errorf(model.Conflict, "container %s is not running", name)
	}
	addrs := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	for _, endpoint := range c.NetworkSettings.Networks {
		if endpoint.IPAddress.IsValid() {
			addrs = append(addrs, endpoint.IPAddress)
		}
	}
	ns, err := netns.GetFromPid(c.State.Pid)
	if err != nil {
		return nil, model.Wrap(model.Conflict, err, "open the network namespace of container "+name)
	}
	defer ns.Close() //nolint:errcheck // a read-only descriptor
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	err = nsthread.Run(func() (first error) {
		if err := netns.Set(ns); err != nil {
			return err
		}
		for _, addr := range addrs {
			var err error
			conn, err = new(net.Dialer).DialTCP(ctx, "tcp", netip.AddrPort{}, netip.AddrPortFrom(addr, port))
			if err == nil {
				return nil
			}
			first = cmp.Or(first, err)
		}
		return first
	})
	if err != nil {
		return nil, model.Errorf(model.Precondition, "container %s accepts no connection on port %d: %v", name, port, err)
	}
	return conn, nil
}
