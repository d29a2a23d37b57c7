package dataplane

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// allow returns a policy that lets services reach ports of another's tasks over TCP and UDP. No ports means all ports,
// and the service "" means all services.
func allow(service, network string, ports []uint32, from ...string) *skepv1.ServicePolicy {
	p := &skepv1.ServicePolicy{ServiceId: service}
	for _, id := range from {
		s := &skepv1.AllowedSource{NetworkId: network, ServiceId: id}
		for _, port := range ports {
			for _, proto := range []uint32{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
				s.Ports = append(s.Ports, &skepv1.AllowedPort{Protocol: proto, From: port})
			}
		}
		p.Sources = append(p.Sources, s)
	}
	return p
}

// guardedLab is a lab of two nodes whose network n1 is closed. Each of the services client, web and other
// has a task on each node: client.1 at 10.0.1.11, web.1 at 10.0.1.12, other.1 at 10.0.1.13, client.2 at
// 10.0.1.21 and so on. They have IPv6 addresses like fd00:1::11.
func guardedLab(t *testing.T, policies ...*skepv1.ServicePolicy) (l *lab, ns map[string]string) {
	t.Helper()
	l = newLab(t, 2)
	networks := nets()
	networks[1].Closed = true
	networks[1].Subnets = append(networks[1].Subnets, &skepv1.OverlaySubnet{Subnet: "fd00:1::/64", Gateway: "fd00:1::1"})
	u := &skepv1.NetworkUpdate{Complete: true, Networks: networks, Endpoints: l.ingressEndpoints(), Policies: policies}
	services := []string{"client", "web", "other"}
	host := func(i, j int) int { return 10*(i+1) + j + 1 }
	for i, n := range l.nodes {
		for j, s := range services {
			e := dual(n, "n1", fmt.Sprintf("%s.%d", s, i+1), s, 1, host(i, j))
			e.Addresses[1] = fmt.Sprintf("fd00:1::%d/64", host(i, j))
			u.Endpoints = append(u.Endpoints, e)
		}
	}
	l.applyAll(u)
	ns = map[string]string{}
	for i, n := range l.nodes {
		for j, s := range services {
			name := fmt.Sprintf("%s.%d", s, i+1)
			o := overlayOf(n, fmt.Sprintf("n1=10.0.1.%d", host(i, j)))
			o.Address6 = netip.MustParsePrefix(fmt.Sprintf("fd00:1::%d/64", host(i, j)))
			ns[name] = l.attachTo(n, name, o)
			echo(t, ns[name], 80, name)
			echo(t, ns[name], 81, name)
			echoOn(t, "6", ns[name], 80, name)
		}
	}
	return l, ns
}

// silenceTimeout is how long to wait for a reply that must not arrive.
const silenceTimeout = 100 * time.Millisecond

// wantRefused fails if there is a reply.
func wantRefused(t *testing.T, path, network, to string) {
	t.Helper()
	c, err := dialWithin(path, network, to, silenceTimeout)
	if err != nil {
		return
	}
	defer c.Close()
	if name, _, err := whoWithin(c, silenceTimeout); err == nil {
		t.Errorf("%s %s: %s answers", network, to, name)
	}
}

func TestClosedNetwork(t *testing.T) {
	slow.Skip(t)
	onBothPaths(t, testClosedNetwork, allow("web", "n1", []uint32{80}, "client"))
}

func testClosedNetwork(t *testing.T, l *lab, ns map[string]string) {
	for _, network := range []string{"tcp4", "udp4"} {
		for to, name := range map[string]string{"10.0.1.12": "web.1", "10.0.1.22": "web.2"} {
			wantWho(t, ns["client.1"], network, to+":80", name, "10.0.1.11")
			wantRefused(t, ns["client.1"], network, to+":81")
			wantRefused(t, ns["other.1"], network, to+":80")
		}
		wantRefused(t, ns["web.1"], network, "10.0.1.11:80")
		wantRefused(t, ns["web.1"], network, "10.0.1.21:80")
	}
	for to, name := range map[string]string{"[fd00:1::12]:80": "web.1", "[fd00:1::22]:80": "web.2"} {
		wantWho(t, ns["client.1"], "tcp6", to, name, "fd00:1::11")
		wantWho(t, ns["client.1"], "udp6", to, name, "fd00:1::11")
		wantRefused(t, ns["other.1"], "tcp6", to)
	}
	for _, to := range []string{"10.0.1.12", "10.0.1.22"} {
		if err := ping(ns["client.1"], to); err != nil {
			t.Errorf("ping %s: %v", to, err)
		}
	}
	// Datagrams of several fragments, and an error that belongs to an allowed one.
	c, err := dialIn(ns["client.1"], "udp4", "10.0.1.22:80")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	buf := make([]byte, 64)
	if _, err := c.Write(make([]byte, 8000)); err != nil {
		t.Fatal(err)
	}
	if err := c.SetDeadline(time.Now().Add(3 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Read(buf); err != nil {
		t.Errorf("a datagram of several fragments: %v", err)
	}
	l.applyAll(&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{allow("web", "n1", []uint32{80, 99}, "client")}})
	if _, _, err := whoIn(ns["client.1"], "udp4", "10.0.1.22:99"); err == nil || err.Error() == "i/o timeout" {
		t.Errorf("a closed port: %v", err)
	}
	l.wantClean()

	// Refused connections are reported with source and destination.
	list, err := l.nodes[0].Refused(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	at := slices.IndexFunc(list, func(r *skepv1.RefusedConnection) bool {
		return r.GetFrom().GetName() == "other.1" && r.GetTo().GetName() == "web.1" && r.GetProtocol() == unix.IPPROTO_TCP &&
			r.GetPort() == 80 && r.GetTo().GetAddress() == "10.0.1.12"
	})
	if at < 0 || list[at].GetPackets() == 0 || time.Since(list[at].GetLast().AsTime()) > time.Minute ||
		list[at].GetTo().GetServiceId() != "web" || list[at].GetNetworkId() != "n1" {
		t.Errorf("refused: %v", list)
	}
	if l.nodes[0].refusedPackets() == 0 {
		t.Error("no packet was counted")
	}
}

// A container with all capabilities in its namespace cannot bypass a policy.
func TestClosedNetworkFromWithin(t *testing.T) {
	slow.Skip(t)
	onBothPaths(t, testClosedNetworkFromWithin, allow("web", "n1", []uint32{80}, "client"))
}

func testClosedNetworkFromWithin(t *testing.T, l *lab, ns map[string]string) {
	rogue := ns["other.1"]
	// It deletes all rules that it sees.
	err := kernel.WithinPath(rogue, func(in netns.NsHandle) error {
		c, err := nft.Open(in)
		if err != nil {
			return err
		}
		c.FlushRuleset()
		return c.Flush()
	})
	if err != nil {
		t.Fatal(err)
	}
	wantRefused(t, rogue, "tcp4", "10.0.1.12:80")
	// It sends what looks like part of a connection, as a later fragment, by a protocol without ports, as a
	// neighbour with another's address, and as a frame that is no IP.
	seen, seenFar := capture(t, ns["web.1"], "eth0"), capture(t, ns["web.2"], "eth0")
	own, web1, web2 := macOf("10.0.1.13"), macOf("10.0.1.12"), macOf("10.0.1.22")
	for to, mac := range map[string][6]byte{"10.0.1.12": web1, "10.0.1.22": web2} {
		for _, from := range []string{"10.0.1.13", "10.0.1.11"} {
			inject(t, rogue, mac, own, unix.ETH_P_IP, string(packet4(from, to, unix.IPPROTO_TCP, 0, segment(80, 80, 0x10))))
			inject(t, rogue, mac, own, unix.ETH_P_IP, string(packet4(from, to, unix.IPPROTO_TCP, 64, segment(80, 80, 0x10))))
			inject(t, rogue, mac, own, unix.ETH_P_IP, string(packet4(from, to, 47, 0, make([]byte, 20))))
			inject(t, rogue, mac, macOf("10.0.1.11"), unix.ETH_P_IP, string(packet4(from, to, unix.IPPROTO_TCP, 0, segment(80, 80, 2))))
		}
		inject(t, rogue, mac, own, 0x88b5, "no IP")
	}
	client := macOf("10.0.1.11")
	arp := slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, 2}, own[:], []byte{10, 0, 1, 11}, web1[:], []byte{10, 0, 1, 12})
	inject(t, rogue, web1, own, unix.ETH_P_ARP, string(arp))
	// It takes the address of an allowed peer.
	err = kernel.WithinPath(rogue, func(netns.NsHandle) error {
		eth, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		return netlink.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(netip.MustParsePrefix("10.0.1.21/32"))})
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"10.0.1.12:80", "10.0.1.22:80"} {
		for _, network := range []string{"tcp4", "udp4"} {
			d := net.Dialer{Timeout: silenceTimeout, LocalAddr: &net.TCPAddr{IP: net.IPv4(10, 0, 1, 21)}}
			if network == "udp4" {
				d.LocalAddr = &net.UDPAddr{IP: net.IPv4(10, 0, 1, 21)}
			}
			err := kernel.WithinPath(rogue, func(netns.NsHandle) error {
				c, err := d.DialContext(t.Context(), network, to)
				if err == nil {
					_, _, _ = whoWithin(c, silenceTimeout)
					_ = c.Close()
				}
				return err
			})
			if err == nil && network == "tcp4" {
				t.Errorf("%s was reached from a borrowed address", to)
			}
		}
	}
	for name, list := range map[string][][]byte{"web.1": seen(), "web.2": seenFar()} {
		for _, p := range list {
			// Its kernel may send IPv6 neighbour solicitations.
			if from := [6]byte(p[6:12]); (from == own || from == client) && (p[12] != 0x86 || p[13] != 0xdd) {
				t.Errorf("%s got %x", name, p)
			}
		}
	}
	wantWho(t, ns["client.1"], "tcp4", "10.0.1.12:80", "web.1", "10.0.1.11")
	if _, err := l.nodes[0].Examine(t.Context()); err != nil { // its own rules come back
		t.Error(err)
	}
	l.wantClean()
}

func macOf(addr string) [6]byte { return netplan.MAC(netip.MustParseAddr(addr)) }

// packet4 is a packet of IPv4 without options, whose fragment begins at an offset in units of eight bytes.
func packet4(from, to string, protocol byte, offset uint16, data []byte) []byte {
	p := []byte{0x45, 0, 0, 0, 0, 1, 0, 0, 64, protocol, 0, 0}
	binary.BigEndian.PutUint16(p[2:], uint16(20+len(data)))
	binary.BigEndian.PutUint16(p[6:], offset)
	a, b := netip.MustParseAddr(from).As4(), netip.MustParseAddr(to).As4()
	p = slices.Concat(p, a[:], b[:])
	sum := uint32(0)
	for i := 0; i < 20; i += 2 {
		sum += uint32(binary.BigEndian.Uint16(p[i:]))
	}
	binary.BigEndian.PutUint16(p[10:], ^uint16(sum+sum>>16))
	return append(p, data...)
}

// segment is the header of a TCP segment.
func segment(from, to uint16, flags byte) []byte {
	s := make([]byte, 20)
	binary.BigEndian.PutUint16(s, from)
	binary.BigEndian.PutUint16(s[2:], to)
	s[12], s[13] = 5<<4, flags
	return s
}

func TestConnectionsEndWithTheirRule(t *testing.T) {
	slow.Skip(t)
	// The services may also connect in the opposite direction, so packets of the old connection look like replies.
	onBothPaths(t, testConnectionsEnd, allow("web", "n1", nil, "client"), allow("client", "n1", nil, "web"))
}

func testConnectionsEnd(t *testing.T, l *lab, ns map[string]string) {
	var conns []net.Conn
	for _, network := range []string{"tcp4", "udp4"} {
		for _, to := range []string{"10.0.1.12:80", "10.0.1.22:80"} {
			c, err := dialIn(ns["client.1"], network, to)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, _, err := whoOver(c); err != nil {
				t.Fatal(err)
			}
			conns = append(conns, c)
		}
	}
	back, err := dialIn(ns["web.1"], "tcp4", "10.0.1.11:80")
	if err != nil {
		t.Fatal(err)
	}
	defer back.Close()
	l.applyAll(&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{allow("web", "n1", nil, "other")}})
	for _, c := range conns {
		if name, _, err := whoWithin(c, silenceTimeout); err == nil {
			t.Errorf("%s still answers at %s", name, c.RemoteAddr())
		}
	}
	if name, _, err := whoOver(back); name != "client.1" {
		t.Errorf("a connection whose rule is there ended: %v", err)
	}
	l.wantClean()
}

// Rules outlive the daemon, apply to containers that predate it, and are repaired.
func TestClosedNetworkIsRepaired(t *testing.T) {
	slow.Skip(t)
	l, ns := guardedLab(t, allow("web", "n1", []uint32{80}, "client"))
	n := l.nodes[0]
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	wantRefused(t, ns["other.1"], "tcp4", "10.0.1.12:80")
	// A version without network policies left no rules.
	err := kernel.WithinPath(n.switchNS(), func(in netns.NsHandle) error {
		return (&nft.Ruleset{Table: &nftables.Table{Family: nftables.TableFamilyBridge, Name: "skep_policy"}}).Remove(in)
	})
	if err != nil {
		t.Fatal(err)
	}
	wantWho(t, ns["other.1"], "tcp4", "10.0.1.12:80", "web.1", "10.0.1.13")
	l.start(n)
	wantRefused(t, ns["other.1"], "tcp4", "10.0.1.12:80")
	err = kernel.WithinPath(n.switchNS(), func(in netns.NsHandle) error {
		c, err := nft.Open(in)
		if err != nil {
			return err
		}
		c.FlushChain(&nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyBridge, Name: "skep_policy"}, Name: "refused"})
		return c.Flush()
	})
	if err != nil {
		t.Fatal(err)
	}
	found, err := n.Examine(t.Context())
	if err != nil || len(found) != 1 || !found[0].GetMended() {
		t.Errorf("%v, %v", found, err)
	}
	wantRefused(t, ns["other.1"], "tcp4", "10.0.1.12:80")
	// An open network has no rules.
	open := nets()[1]
	open.Subnets = append(open.Subnets, &skepv1.OverlaySubnet{Subnet: "fd00:1::/64", Gateway: "fd00:1::1"})
	l.applyAll(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{open}})
	wantWho(t, ns["other.1"], "tcp4", "10.0.1.12:80", "web.1", "10.0.1.13")
	l.wantClean()
}

// Kernel sets that have become too small are replaced, without losing the recorded UDP requests.
func TestClosedNetworkGrows(t *testing.T) {
	slow.Skip(t)
	l, ns := guardedLab(t, allow("web", "n1", []uint32{80}, "client"))
	c, err := dialIn(ns["client.1"], "tcp4", "10.0.1.12:80")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	wantWho(t, ns["client.1"], "udp4", "10.0.1.22:80", "web.2", "10.0.1.11")
	sets := func() (asked int, peers []string) {
		err := kernel.WithinPath(l.nodes[0].switchNS(), func(in netns.NsHandle) error {
			c, err := nft.Open(in)
			if err != nil {
				return err
			}
			all, err := c.GetSets(&nftables.Table{Family: nftables.TableFamilyBridge, Name: "skep_policy"})
			if err != nil {
				return err
			}
			for _, s := range all {
				if strings.HasPrefix(s.Name, "peers4_") {
					peers = append(peers, s.Name)
				}
				if strings.HasPrefix(s.Name, "asked4_") {
					elements, err := c.GetSetElements(s)
					if err != nil {
						return err
					}
					asked += len(elements)
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(peers)
		return asked, peers
	}
	asked, small := sets()
	if asked == 0 {
		t.Fatal("no request was recorded")
	}
	more := &skepv1.NetworkUpdate{}
	for i := range 100 {
		e := endpointOf(l.nodes[1], "n1", fmt.Sprint("client.", 100+i), "client", fmt.Sprint("10.0.1.", 100+i), true)
		more.Endpoints = append(more.Endpoints, e)
	}
	l.applyAll(more)
	if still, large := sets(); still != asked || slices.Equal(small, large) {
		t.Errorf("%d questions of %d are known; sets were %v and are %v", still, asked, small, large)
	}
	l.wantClean()
	if name, _, err := whoOver(c); name != "web.1" {
		t.Errorf("a connection ended: %v", err)
	}
	wantRefused(t, ns["other.1"], "tcp4", "10.0.1.12:80")
}

func TestClosedEncryptedNetwork(t *testing.T) {
	slow.Skip(t)
	for _, how := range []string{netspec.WireGuard, netspec.ESP} {
		t.Run(how, func(t *testing.T) {
			l, ns := sealedLab(t, way{how: how})
			wantWhoSoon(t, ns["a1"], "10.0.8.3:80", "a2", "10.0.8.2")
			closed := sealed(how)
			closed[0].Closed = true
			l.applyAll(&skepv1.NetworkUpdate{Networks: closed})
			wantRefused(t, ns["a1"], "tcp4", "10.0.8.3:80")
			l.applyAll(&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{allow("s1", "sealed", []uint32{80, 81}, "s1")}})
			for _, network := range []string{"tcp4", "udp4"} {
				wantWho(t, ns["a1"], network, "10.0.8.3:80", "a2", "10.0.8.2")
				wantWho(t, ns["b1"], network, "10.0.8.3:80", "b2", "10.0.8.2")
			}
			wantV6(t, ns["a1"], ns["a2"], "fd00:8::3")
			l.wantClean()
		})
	}
}

// In the ingress network, services with policies are reachable only at their published ports.
func TestClosedIngress(t *testing.T) {
	slow.Skip(t)
	l, outside := edge(t)
	l.applyAll(&skepv1.NetworkUpdate{
		Policies:  []*skepv1.ServicePolicy{allow("s1", "ingress", []uint32{80}, "")},
		Endpoints: []*skepv1.OverlayEndpoint{endpointOf(l.nodes[0], "ingress", "shop.1", "s2", "10.0.0.9", true)},
	})
	neighbour := l.attach(l.nodes[0], "shop.1", "ingress=10.0.0.9").NetNS
	echo(t, l.nodes[0].netns("web.1"), 81, "web.1")
	echo(t, l.nodes[1].netns("web.2"), 81, "web.2")
	for _, network := range []string{"tcp4", "udp4"} {
		for _, n := range l.nodes {
			wantBoth(t, outside, network, n.addr.String()+":8080", "192.0.2.50")
		}
		wantRefused(t, neighbour, network, "10.0.0.3:81")
		wantRefused(t, neighbour, network, "10.0.0.4:81")
	}
	l.wantClean()
	// A task that is in a closed network as well.
	closed := nets()[1]
	closed.Closed = true
	l.applyAll(&skepv1.NetworkUpdate{
		Networks: []*skepv1.OverlayNetwork{closed},
		Endpoints: []*skepv1.OverlayEndpoint{
			kept(l.nodes[0], "web.3", "10.0.0.5"), endpointOf(l.nodes[0], "n1", "web.3", "s1", "10.0.1.5", true),
		},
		RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: "ingress", TaskId: "web.1"}, {NetworkId: "ingress", TaskId: "web.2"}},
	})
	echo(t, l.attach(l.nodes[0], "web.3", "ingress=10.0.0.5", "n1=10.0.1.5").NetNS, 80, "web.3")
	for _, network := range []string{"tcp4", "udp4"} {
		for _, n := range l.nodes {
			wantWho(t, outside, network, n.addr.String()+":8080", "web.3", "192.0.2.50")
		}
	}
	l.wantClean()
}

// Egress policies limit the destinations of tasks, and the local network does not bypass a closed network.
func TestEgress(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 1)
	n := l.nodes[0]
	near, far := l.host("near", netip.MustParseAddr("192.0.2.50")), l.host("far", netip.MustParseAddr("192.0.2.70"))
	echo(t, near, 80, "near")
	echo(t, far, 80, "far")
	echo(t, n.path, 80, "node")
	networks := nets()
	networks[1].Closed = true
	policies := []*skepv1.ServicePolicy{
		{ServiceId: "some", Outward: &skepv1.Outward{Limited: true, Allowed: []string{"192.0.2.48/28"}}},
		{ServiceId: "ported", Outward: &skepv1.Outward{Limited: true, Allowed: []string{"192.0.2.48/28:80"}}},
		{ServiceId: "others", Outward: &skepv1.Outward{Denied: []string{"192.0.2.50/32", "2001:db8::/32"}}},
		allow("web", "n1", nil, "web"),
	}
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: networks, Policies: policies, Endpoints: append(l.ingressEndpoints(),
		endpointOf(n, "n1", "web.1", "web", "10.0.1.2", true), endpointOf(n, "n1", "web.2", "web", "10.0.1.3", true))})
	local := func(id, service string) string {
		s, err := n.Attach(t.Context(),
			runtime.SandboxRequest{ContainerID: id, Name: id, Mode: "bridge", Service: service, Limited: service != ""})
		if err != nil {
			t.Fatal(err)
		}
		return s.NetNS
	}
	some, others, free := local("some.1", "some"), local("others.1", "others"), local("free", "")
	ported := local("ported.1", "ported")
	wantWho(t, ported, "tcp4", "192.0.2.50:80", "near", "192.0.2.1")
	wantRefused(t, ported, "udp4", "192.0.2.50:80")
	wantRefused(t, ported, "tcp4", "192.0.2.50:81")
	wantRefused(t, ported, "tcp4", "192.0.2.70:80")
	web1, web2 := l.attach(n, "web.1", "n1=10.0.1.2").NetNS, l.attach(n, "web.2", "n1=10.0.1.3").NetNS
	for _, network := range []string{"tcp4", "udp4"} {
		wantWho(t, some, network, "192.0.2.50:80", "near", "192.0.2.1")
		wantRefused(t, some, network, "192.0.2.70:80")
		wantRefused(t, some, network, "192.0.2.1:80")
		wantRefused(t, others, network, "192.0.2.50:80")
		wantWho(t, others, network, "192.0.2.70:80", "far", "192.0.2.1")
		wantWho(t, free, network, "192.0.2.50:80", "near", "192.0.2.1")
		wantWho(t, web1, network, "192.0.2.70:80", "far", "192.0.2.1")
	}
	// Neighbours on the local network do not reach a task of a closed network, directly or through the node.
	echo(t, web2, 80, "web.2")
	at := n.state.Leases["web.2"].Addr
	for _, path := range []string{free, web1} {
		wantRefused(t, path, "tcp4", netip.AddrPortFrom(at, 80).String())
		err := kernel.WithinPath(path, func(netns.NsHandle) error {
			return netlink.RouteAdd(&netlink.Route{Dst: kernel.Single(at), Gw: net.IPv4(172, 30, 0, 1)})
		})
		if err != nil {
			t.Fatal(err)
		}
		wantRefused(t, path, "tcp4", netip.AddrPortFrom(at, 80).String())
	}
	// Using the address of a less restricted container does not help.
	err := kernel.WithinPath(some, func(netns.NsHandle) error {
		eth, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		if err := netlink.AddrAdd(eth, &netlink.Addr{IPNet: kernel.IPNet(netip.MustParsePrefix("172.30.99.99/16"))}); err != nil {
			return err
		}
		return netlink.RouteReplace(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: net.IPv4(172, 30, 0, 1), Src: net.IPv4(172, 30, 99, 99)})
	})
	if err != nil {
		t.Fatal(err)
	}
	wantRefused(t, some, "tcp4", "192.0.2.70:80")
	list, err := n.Refused(t.Context())
	if err != nil || !slices.ContainsFunc(list, func(r *skepv1.RefusedConnection) bool {
		return r.GetFrom().GetServiceId() == "others" && r.GetTo().GetAddress() == "192.0.2.50" && r.GetPort() == 80
	}) {
		t.Errorf("refused: %v, %v", list, err)
	}
	l.wantClean()
	// A connection ends when its rule is removed.
	c, err := dialIn(free, "tcp4", "192.0.2.70:80")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, _, err := whoOver(c); err != nil {
		t.Fatal(err)
	}
	l.applyAll(&skepv1.NetworkUpdate{
		Policies: []*skepv1.ServicePolicy{{Outward: &skepv1.Outward{Limited: true}}}, RemovedPolicies: []string{"others"},
	})
	if name, _, err := whoWithin(c, silenceTimeout); err == nil {
		t.Errorf("%s still answers", name)
	}
	wantRefused(t, others, "tcp4", "192.0.2.70:80")
	wantWho(t, web1, "tcp4", "192.0.2.70:80", "far", "192.0.2.1")
	l.wantClean()
}
