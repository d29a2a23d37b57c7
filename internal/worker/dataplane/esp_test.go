package dataplane

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	goruntime "runtime"
	"slices"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// tap captures the traffic between nodes.
type tap struct {
	l   *lab
	how string
	fd  int
}

// tap starts a capture on the wire.
func (l *lab) tap(how string) *tap {
	l.t.Helper()
	tp := &tap{l: l, how: how}
	err := kernel.WithinPath(l.wire, func(netns.NsHandle) (err error) {
		link, err := netlink.LinkByName("w-node1")
		if err != nil {
			return err
		}
		tp.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0x0300)
		if err != nil {
			return err
		}
		return unix.Bind(tp.fd, &unix.SockaddrLinklayer{Protocol: 0x0300, Ifindex: link.Attrs().Index})
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = unix.Close(tp.fd) })
	return tp
}

// end fails unless everything that was sent between nodes was encrypted, and returns the length
// of the largest packet.
func (tp *tap) end() (largest int) {
	tp.l.t.Helper()
	buf, node := make([]byte, 1<<17), map[netip.Addr]bool{}
	for _, n := range tp.l.nodes {
		node[n.addr] = true
	}
	between, others, example := 0, 0, []byte(nil)
	for {
		n, _, err := unix.Recvfrom(tp.fd, buf, 0)
		if err != nil {
			break
		}
		packet, protocol, payload := buf[14:n], byte(0), []byte(nil)
		var from, to netip.Addr
		switch kind := binary.BigEndian.Uint16(buf[12:]); {
		case kind == unix.ETH_P_IP && len(packet) > 28:
			protocol, payload = packet[9], packet[20:]
			from, to = netip.AddrFrom4([4]byte(packet[12:])), netip.AddrFrom4([4]byte(packet[16:]))
			if packet[6]&0x3f|packet[7] != 0 {
				protocol = unix.IPPROTO_FRAGMENT
			}
		case kind == unix.ETH_P_IPV6 && len(packet) > 48:
			protocol, payload = packet[6], packet[40:]
			from, to = netip.AddrFrom16([16]byte(packet[8:])), netip.AddrFrom16([16]byte(packet[24:]))
		}
		if !node[from] || !node[to] || protocol == unix.IPPROTO_ICMP || protocol == unix.IPPROTO_ICMPV6 {
			if bytes.Contains(packet, []byte("who\n")) {
				others, example = others+1, bytes.Clone(packet)
			}
			continue // neighbour discovery, and ICMP errors for encrypted packets
		}
		between++
		if protocol != unix.IPPROTO_ESP && (tp.how != netspec.WireGuard || protocol != unix.IPPROTO_UDP || !wireGuardPorts(payload)) {
			others, example = others+1, bytes.Clone(packet)
		}
		largest = max(largest, len(packet))
	}
	if between == 0 || others > 0 {
		tp.l.t.Errorf("of %d packets between nodes %d are unencrypted or fragments; the last one:\n%s", between, others,
			hex.Dump(example[:min(len(example), 128)]))
	}
	return largest
}

// wireGuardPorts reports whether a datagram belongs to WireGuard. One matching port is enough: if two nodes start a
// handshake simultaneously, conntrack gives one of them another source port, to which its peer then replies.
func wireGuardPorts(datagram []byte) bool {
	for _, port := range []uint16{binary.BigEndian.Uint16(datagram), binary.BigEndian.Uint16(datagram[2:])} {
		if port == 51820 || port == 51821 {
			return true
		}
	}
	return false
}

// flush changes a node's IPsec state without the daemon's knowledge.
func (n *labNode) flush(f func() error) error {
	return kernel.WithinPath(n.path, func(netns.NsHandle) error { return f() })
}

func forgetESP() error { return netlink.XfrmStateFlush(netlink.XFRM_PROTO_ESP) }

// removeTable removes rules; ENOENT if they are not there.
func removeTable(ns netns.NsHandle, f nftables.TableFamily, name string) error {
	c, err := nftables.New(nftables.WithNetNSFd(int(ns)))
	if err != nil {
		return err
	}
	c.DelTable(&nftables.Table{Family: f, Name: name})
	return c.Flush()
}

// kernel returns the ESP state of a node's kernel.
func (n *labNode) kernel(t *testing.T) xfrm.Observed {
	t.Helper()
	x, err := xfrm.Open(n.hostNS, n.addr.Is6())
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	have, err := x.Observe(map[netip.Addr]bool{n.addr: true})
	if err != nil {
		t.Fatal(err)
	}
	return have
}

// counted returns the sequence numbers of a node's associations.
func (n *labNode) counted(t *testing.T) map[netplan.SAID]xfrm.Counters {
	t.Helper()
	x, err := xfrm.Open(n.hostNS, n.addr.Is6())
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	out := map[netplan.SAID]xfrm.Counters{}
	for id := range n.kernel(t).SAs {
		_, out[id], err = x.Look(id)
		if err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// wantGeneration fails unless a node receives with a generation and the two before it, and sends
// with the one before it.
func (n *labNode) wantGeneration(t *testing.T, generation byte) {
	t.Helper()
	have := n.kernel(t)
	var receives, sends []byte
	for id := range have.SAs {
		if id.Dst == n.addr {
			receives = append(receives, byte(id.SPI))
		} else {
			sends = append(sends, byte(id.SPI))
		}
	}
	slices.Sort(receives)
	if !bytes.Equal(receives, []byte{generation - 2, generation - 1, generation}) || !bytes.Equal(sends, []byte{generation - 1}) {
		t.Errorf("%s receives with %v and sends with %v, want generation %d", n.id, receives, sends, generation)
	}
	for _, w := range have.Policies {
		if byte(w.SPI) != generation-1 {
			t.Errorf("%s encrypts by generation %d, want %d", n.id, byte(w.SPI), generation-1)
		}
	}
}

// sealedMixed is sealedLab for ESP, plus an unencrypted network with c1 and c2.
func sealedMixed(t *testing.T, six bool) (*lab, map[string]string) {
	t.Helper()
	l, in := sealedLab(t, way{how: netspec.ESP, six: six})
	var endpoints []*skepv1.OverlayEndpoint
	for i, n := range l.nodes {
		endpoints = append(endpoints, endpointOf(n, "n1", fmt.Sprintf("c%d", i+1), "", fmt.Sprintf("10.0.1.%d", i+2), true))
	}
	l.applyAll(&skepv1.NetworkUpdate{Endpoints: endpoints})
	for i, n := range l.nodes {
		name := fmt.Sprintf("c%d", i+1)
		in[name] = l.attach(n, name, fmt.Sprintf("n1=10.0.1.%d", i+2)).NetNS
		echo(t, in[name], 80, name)
	}
	return l, in
}

// forged returns a VXLAN packet with a datagram to port 82 of an address, and the datagram's payload.
func forged(vni uint32, from, to, text string) []byte {
	src, dst := netip.MustParseAddr(from), netip.MustParseAddr(to)
	b := []byte{8, 0, 0, 0, byte(vni >> 16), byte(vni >> 8), byte(vni), 0}
	dstMAC, srcMAC := netplan.MAC(dst), netplan.MAC(src)
	b = append(append(append(b, dstMAC[:]...), srcMAC[:]...), 8, 0)
	ip := []byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}
	ip = append(append(ip, src.AsSlice()...), dst.AsSlice()...)
	binary.BigEndian.PutUint16(ip[2:], uint16(28+len(text)))
	var sum uint32
	for i := 0; i < 20; i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	sum = sum>>16 + sum&0xffff
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum))
	udp := []byte{0x30, 0x39, 0, 82, 0, byte(8 + len(text)), 0, 0} // without a checksum
	return append(append(append(b, ip...), udp...), text...)
}

// sendAs sends a datagram from a namespace, as a user if that is not root, with a mark unless
// that is zero. Its thread ends with it.
func sendAs(path string, user, mark int, to string, data []byte) error {
	done := make(chan error, 1)
	go func() {
		goruntime.LockOSThread() // and never unlocked
		done <- func() error {
			ns, err := netns.GetFromPath(path)
			if err != nil {
				return err
			}
			defer ns.Close()
			if err := netns.Set(ns); err != nil {
				return err
			}
			if user != 0 {
				if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, uintptr(user), uintptr(user), uintptr(user)); errno != 0 {
					return errno
				}
			}
			at := netip.MustParseAddrPort(to)
			domain, addr := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: int(at.Port()), Addr: at.Addr().As16()})
			if at.Addr().Is4() {
				domain, addr = unix.AF_INET, &unix.SockaddrInet4{Port: int(at.Port()), Addr: at.Addr().As4()}
			}
			fd, err := unix.Socket(domain, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
			if err != nil {
				return err
			}
			defer unix.Close(fd)
			if mark != 0 {
				if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, mark); err != nil {
					return err
				}
			}
			return unix.Sendto(fd, data, 0, addr)
		}()
	}()
	return <-done
}

// receiveUDP receives datagrams at port 82 of a namespace.
func receiveUDP(t *testing.T, path string) net.PacketConn {
	t.Helper()
	var p net.PacketConn
	if err := kernel.WithinPath(path, func(netns.NsHandle) (err error) {
		p, err = (&net.ListenConfig{}).ListenPacket(t.Context(), "udp4", ":82")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// wantOnly fails unless the next datagrams that arrive are those that come from a namespace now.
func wantOnly(t *testing.T, p net.PacketConn, from, to string) {
	t.Helper()
	for _, text := range []string{"true one", "true two"} {
		if err := sendAs(from, 0, 0, to, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if err := p.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
			t.Fatal(err)
		}
		buf := make([]byte, 64)
		n, _, err := p.ReadFrom(buf)
		if err != nil || string(buf[:n]) != text {
			t.Errorf("%q arrived, %v; want %q", buf[:n], err, text)
		}
	}
}

// Only another node's switch can send packets into a network that ESP encrypts.
func TestEncryptedKeepsForgedOut(t *testing.T) {
	t.Run("by IPv4", func(t *testing.T) { keepsForgedOut(t, false) })
	t.Run("by IPv6", func(t *testing.T) { keepsForgedOut(t, true) })
}

func keepsForgedOut(t *testing.T, six bool) {
	l, in := sealedMixed(t, six)
	stranger := l.host("stranger", l.at(77))
	a1, a2, c2 := receiveUDP(t, in["a1"]), receiveUDP(t, in["a2"]), receiveUDP(t, in["c2"])
	wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
	wantWho(t, in["c1"], "udp4", "10.0.1.3:80", "c2", "10.0.1.2")
	const sealedVNI, clearVNI = 4104, 4097
	toSealed, toClear := forged(sealedVNI, "10.0.8.2", "10.0.8.3", "forged"), forged(clearVNI, "10.0.1.2", "10.0.1.3", "forged")
	to := func(host netip.Addr, port uint16) string { return netip.AddrPortFrom(host, port).String() }
	clearPort, sealedPort := to(l.at(2), model.DefaultVXLANPort), to(l.at(2), netspec.ESPPort)

	// The unencrypted network's port accepts it, which shows that the packet is valid.
	if err := sendAs(stranger, 65534, 0, clearPort, toClear); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 64)
	if err := c2.SetDeadline(time.Now().Add(5 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if n, _, err := c2.ReadFrom(buf); err != nil || string(buf[:n]) != "forged" {
		t.Fatalf("a clear network got %q, %v", buf[:n], err)
	}

	// From a host outside the swarm, to both ports.
	for _, to := range []string{sealedPort, clearPort} {
		if err := sendAs(stranger, 65534, 0, to, toSealed); err != nil {
			t.Fatal(err)
		}
	}
	// The unencrypted network is not reachable through the other port.
	if err := sendAs(stranger, 65534, 0, sealedPort, toClear); err != nil {
		t.Fatal(err)
	}
	// From members' own hosts and containers: refused there, or lost.
	member := l.nodes[0].path
	refused := func(what, path string, user, mark int, to string, data []byte) {
		t.Helper()
		if err := sendAs(path, user, mark, to, data); err == nil && path == member {
			t.Errorf("%s was sent", what)
		}
	}
	refused("what a user of a member sent", member, 65534, 0, sealedPort, toSealed)
	refused("what root of a member sent", member, 0, 0, sealedPort, toSealed)
	refused("what was marked by root", member, 0, xfrm.Mark, sealedPort, toSealed)
	refused("", in["a1"], 0, 0, sealedPort, toSealed)
	refused("", in["c1"], 0, 0, sealedPort, toSealed)
	refused("", in["a1"], 0, xfrm.Mark, sealedPort, toSealed)
	wantOnly(t, a2, in["a1"], "10.0.8.3:82")
	wantOnly(t, c2, in["c1"], "10.0.1.3:82")

	// To the host itself, where policies do not apply.
	for _, own := range []netip.Addr{l.at(1), map[bool]netip.Addr{false: netip.MustParseAddr("127.0.0.1"), true: netip.IPv6Loopback()}[six]} {
		if err := sendAs(member, 65534, 0, to(own, netspec.ESPPort), forged(sealedVNI, "10.0.8.3", "10.0.8.2", "forged")); err != nil &&
			!os.IsPermission(err) {
			t.Fatal(err)
		}
	}
	wantOnly(t, a1, in["a2"], "10.0.8.2:82")
	l.wantClean()
}

func TestEncryptedByESPIsRepaired(t *testing.T) {
	l, in := sealedMixed(t, false)
	n := l.nodes[0]
	x, err := xfrm.Open(n.hostNS, false)
	if err != nil {
		t.Fatal(err)
	}
	defer x.Close()
	sends := func() netplan.SA {
		for id, sa := range n.kernel(t).SAs {
			if id.Dst == l.nodes[1].addr {
				return sa
			}
		}
		t.Fatal("it sends by nothing")
		return netplan.SA{}
	}
	stranger := netplan.SA{SAID: netplan.SAID{Dst: n.addr, SPI: 0x9999}, Src: netip.MustParseAddr("192.0.2.99"), Key: netplan.ESPKey{9}}
	for _, c := range []struct {
		what  string
		spoil func() error
		lost  bool // the kernel has lost the sequence numbers
	}{
		{"way", func() error { return x.RemoveOutbound(netplan.ESPPolicy{Src: n.addr, SAID: sends().SAID}) }, false},
		{"stranger", func() error { return x.Put(stranger, xfrm.Counters{}) }, false},
		{"strange way", func() error {
			return x.PutOutbound(netplan.ESPPolicy{Src: n.addr, SAID: netplan.SAID{Dst: stranger.Src, SPI: 7}})
		}, false},
		{"block", func() error { return x.RemoveGuard(x.Guards()[0]) }, false},
		{"require", func() error { return x.RemoveGuard(x.Guards()[1]) }, false},
		{"policies", func() error { return n.flush(netlink.XfrmPolicyFlush) }, false},
		{"marks", func() error { return removeTable(n.overlaySwitch.NS, nftables.TableFamilyBridge, "skep_esp") }, false},
		{"rules", func() error { return removeTable(n.hostNS, nftables.TableFamilyIPv4, n.bridge+"_esp") }, false},
		{"association", func() error { return x.Remove(sends()) }, true},
		{"another key", func() error {
			sa := sends()
			sa.Key[3]++
			if err := x.Remove(sa); err != nil {
				return err
			}
			return x.Put(sa, xfrm.Counters{})
		}, true},
		{"everything", func() error { return n.flush(forgetESP) }, true},
	} {
		if err := c.spoil(); err != nil {
			t.Fatalf("spoil %s: %v", c.what, err)
		}
		// Whatever is missing, nothing is sent unencrypted in the meantime.
		wire := l.tap(netspec.ESP)
		for range 3 {
			if c.lost {
				break // what is sent is lost
			}
			if err := sendAs(in["a1"], 0, 0, "10.0.8.3:82", []byte("who\n")); err != nil {
				t.Errorf("%s: %v", c.what, err)
			}
		}
		found, err := n.Check(t.Context())
		if err != nil || len(found) == 0 {
			t.Errorf("%s: %q, %v, want a difference", c.what, found, err)
		}
		epoch := n.label(netspec.ESPEpochLabel)
		n.check(t.Context())
		if lost := n.label(netspec.ESPEpochLabel) != epoch; lost != c.lost {
			t.Errorf("%s: the node takes other keys: %v, want %v", c.what, lost, c.lost)
		}
		if c.lost {
			select {
			case <-n.LabelsChanged():
			default:
				t.Errorf("%s: the node does not request new keys", c.what)
			}
			l.sendPeers(3, sealed(netspec.ESP)...)
		}
		l.wantClean()
		wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
		wire.end()
		wantWho(t, in["c1"], "udp4", "10.0.1.3:80", "c2", "10.0.1.2")
	}
}

// Associations exist as long as a network needs them, and one that is recreated continues its sequence numbers.
func TestEncryptedByESPComesAndGoes(t *testing.T) {
	l, in := sealedLab(t, way{how: netspec.ESP})
	n := l.nodes[0]
	for range 5 {
		wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
	}
	before, counted := n.kernel(t), n.counted(t)
	if len(before.SAs) != 4 || len(before.Policies) != 1 {
		t.Fatalf("%d associations and %d ways", len(before.SAs), len(before.Policies))
	}
	gone := func(networks ...string) {
		var keys []*skepv1.PeerKey
		for _, id := range networks {
			keys = append(keys, &skepv1.PeerKey{NetworkId: id, NodeId: "node2"})
		}
		n.version++
		if err := n.Apply(t.Context(), &skepv1.NetworkUpdate{Version: n.version, RemovedPeers: keys}); err != nil {
			t.Fatal(err)
		}
	}
	gone("sealed")
	if have := n.kernel(t); len(have.SAs) != 4 || len(have.Policies) != 1 {
		t.Errorf("the other network lost its associations: %v", have.SAs)
	}
	gone("twin-of-it")
	if have := n.kernel(t); len(have.SAs)+len(have.Policies) != 0 {
		t.Errorf("the node is gone, but %v and %v are there", have.SAs, have.Policies)
	}
	if _, _, err := whoIn(in["a1"], "udp4", "10.0.8.3:80"); err == nil {
		t.Error("a node that is gone answers")
	}
	l.sendPeers(3, sealed(netspec.ESP)...)
	wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
	for id, c := range n.counted(t) {
		was := counted[id]
		if id.Dst != n.addr && (was.OSeq < 5 || c.OSeq < was.OSeq+1<<20) || id.Dst == n.addr && c.Seq < was.Seq {
			t.Errorf("association %v had counted %+v and counts %+v", id, was, c)
		}
	}
	l.wantClean()

	// A restarted daemon knows the sequence numbers.
	gone("sealed", "twin-of-it")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	l.sendPeers(3, sealed(netspec.ESP)...)
	wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")

	// A daemon that finds them lost requests new keys before it publishes anything.
	epoch := n.label(netspec.ESPEpochLabel)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if err := n.flush(forgetESP); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	if n.label(netspec.ESPEpochLabel) == epoch {
		t.Error("the node uses keys of associations that are lost")
	}
	l.sendPeers(3, sealed(netspec.ESP)...)
	wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
	l.wantClean()

	// So does one that finds them lost when it removes them, because they could be recreated.
	epoch = n.label(netspec.ESPEpochLabel)
	if err := n.flush(forgetESP); err != nil {
		t.Fatal(err)
	}
	gone("sealed", "twin-of-it")
	if n.label(netspec.ESPEpochLabel) == epoch {
		t.Error("the node would use keys of associations that were lost before they were removed")
	}
	l.sendPeers(3, sealed(netspec.ESP)...)
	wantWho(t, in["a1"], "udp4", "10.0.8.3:80", "a2", "10.0.8.2")
	l.wantClean()

	for i, n := range l.nodes {
		for _, name := range []string{"a", "b"} {
			if err := n.Detach(t.Context(), fmt.Sprintf("%s%d", name, i+1)); err != nil {
				t.Error(err)
			}
		}
		have := n.kernel(t)
		if len(have.SAs)+len(have.Policies) != 0 || slices.Contains(have.Guards, true) {
			t.Errorf("%s: %v, %v and guards %v are left", n.id, have.SAs, have.Policies, have.Guards)
		}
		if err := removeTable(n.hostNS, nftables.TableFamilyIPv4, n.bridge+"_esp"); !errors.Is(err, unix.ENOENT) {
			t.Errorf("%s: its rules are left: %v", n.id, err)
		}
	}
}

// An ingress network that ESP encrypts behaves like any other.
func TestEncryptedIngressByESP(t *testing.T) {
	l := newLab(t, 3)
	networks := sealedIngress()
	networks[0].Encryption, networks[0].EncryptionPort = netspec.ESP, netspec.ESPPort
	if err := l.nodes[0].refuse(networks[0]); err != nil || !l.nodes[0].preservesSource {
		t.Skipf("this kernel cannot preserve client addresses, or: %v", err)
	}
	outside := l.host("outside", netip.MustParseAddr("192.0.2.50"))
	l.publish(networks...)
	l.wantAnswers(outside)
	for _, n := range l.nodes {
		if name, _, err := whoIn(n.path, "tcp4", n.addr.String()+":8080"); err != nil || name == "" {
			t.Errorf("a process of %s reaches %q, %v", n.id, name, err)
		}
	}
	l.wantClean()
}

// TestKeysAreNotWritten: the journal holds no key.
func TestKeysAreNotWritten(t *testing.T) {
	key := bytes.Repeat([]byte("secret-of-esp.."), 2)[:netspec.ESPKeySize]
	u := &skepv1.NetworkUpdate{Peers: []*skepv1.NetworkPeer{{
		Key: &skepv1.PeerKey{NetworkId: "n", NodeId: "m"}, PresharedKey: key, EspKeys: []*skepv1.EspKey{{InKey: key, OutKey: key}},
	}}}
	record, err := encodeRecord(u)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(record, []byte("secret")) || len(record) == 0 {
		t.Errorf("it holds a key: %q", record)
	}
}
