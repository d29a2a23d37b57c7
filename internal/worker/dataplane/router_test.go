package dataplane

import (
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// behind creates a host on a second link of a node, which is its default gateway.
func (l *lab) behind(n *labNode, name string, subnet byte) string {
	l.t.Helper()
	path := filepath.Join(l.dir, name)
	l.namespace(path)
	near, far := netip.AddrFrom4([4]byte{198, 51, subnet, 1}), netip.AddrFrom4([4]byte{198, 51, subnet, 2})
	err := kernel.WithinPath(path, func(ns netns.NsHandle) error {
		return kernel.WithinPath(n.path, func(netns.NsHandle) error {
			attrs := netlink.NewLinkAttrs()
			attrs.Name, attrs.Flags = name, net.FlagUp
			link := &netlink.Veth{LinkAttrs: attrs, PeerName: "eth0", PeerNamespace: netlink.NsFd(int(ns))}
			if err := netlink.LinkAdd(link); err != nil {
				return err
			}
			return netlink.AddrAdd(link, &netlink.Addr{IPNet: kernel.IPNet(netip.PrefixFrom(near, 24))})
		})
	})
	if err == nil {
		err = kernel.WithinPath(path, func(netns.NsHandle) error {
			eth, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			return errors.Join(netlink.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(netip.PrefixFrom(far, 24))}), netlink.LinkSetUp(eth),
				netlink.RouteAdd(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: near.AsSlice()}))
		})
	}
	if err != nil {
		l.t.Fatal(err)
	}
	return path
}

// Skep enables forwarding for containers, and blocks it between other links until Skep is removed.
func TestHostDoesNotRouteBetweenOtherLinks(t *testing.T) {
	slow.Skip(t)
	for _, was := range []string{"0", "1"} {
		t.Run("ip_forward was "+was, func(t *testing.T) {
			l := newLab(t, 1)
			n := l.nodes[0]
			set := func(value string) error {
				return kernel.WithinPath(n.path, func(netns.NsHandle) error { return kernel.Sysctl("net/ipv4/ip_forward", value) })
			}
			if err := set(was); err != nil {
				t.Fatal(err)
			}
			far := l.host("far", l.at(9))
			echo(t, far, 80, "far")
			err := kernel.WithinPath(far, func(netns.NsHandle) error {
				return netlink.RouteAdd(&netlink.Route{Dst: kernel.IPNet(netip.MustParsePrefix("198.51.0.0/16")), Gw: n.addr.AsSlice()})
			})
			if err != nil {
				t.Fatal(err)
			}
			early := l.behind(n, "early", 1)
			s, err := n.Attach(t.Context(), runtime.SandboxRequest{
				ContainerID: "plain", Mode: "bridge", Ports: []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8081}},
			})
			if err != nil {
				t.Fatal(err)
			}
			echo(t, s.NetNS, 80, "plain")
			check := func() {
				t.Helper()
				wantWho(t, s.NetNS, "tcp4", l.at(9).String()+":80", "far", n.addr.String())
				wantWho(t, early, "tcp4", "198.51.1.1:8081", "plain", "198.51.1.2")
				if was == "1" {
					wantWho(t, early, "tcp4", l.at(9).String()+":80", "far", "198.51.1.2")
				} else {
					wantNoReply(t, early, l.at(9).String()+":80", "over a machine that was no router")
				}
			}
			check()
			// Other programs add their own links, and find forwarding enabled.
			wantWho(t, l.behind(n, "late", 2), "tcp4", l.at(9).String()+":80", "far", "198.51.2.2")
			l.wantClean()
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			l.start(n)
			check()
			l.wantClean()
			// Without such links, the original state is restored.
			late, err := n.host.LinkByName("late")
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(n.host.LinkDel(late), n.Destroy(t.Context())); err != nil {
				t.Fatal(err)
			}
			err = kernel.WithinPath(n.path, func(netns.NsHandle) error {
				if local.Forwards(nftables.TableFamilyIPv4) != (was == "1") {
					t.Errorf("left forwarding as another than %s", was)
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
