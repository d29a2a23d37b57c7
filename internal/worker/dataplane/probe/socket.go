package probe

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

const (
	// etherType is IEEE 802's first one for local experiments.
	etherType = 0x88b5
	// noNextHeader is the IPv6 protocol number whose payload every stack ignores.
	noNextHeader = 59
	ipv6Header   = 40
	// bufferSize is large because packets to dead peers stay charged to the socket while they wait for ARP or a
	// handshake. They must not keep others from being sent.
	bufferSize = 8 << 20
)

// Supported returns why this process cannot send or answer probes; nil if it can.
func Supported() error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open packet socket: %w", err)
	}
	return unix.Close(fd)
}

// socket is a packet socket on one device.
type socket struct {
	file *os.File
	raw  syscall.RawConn
	to   unix.SockaddrLinklayer
	in   [512]byte
}

func openSocket(ns netns.NsHandle, index int, protocol uint16, configure func(fd int) error) (*socket, error) {
	fd := -1
	if err := kernel.Within(ns, func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0) // it receives nothing before Bind
		return err
	}); err != nil {
		return nil, fmt.Errorf("open packet socket for probes: %w", err)
	}
	s := &socket{file: os.NewFile(uintptr(fd), "probe")}
	s.to = unix.SockaddrLinklayer{Ifindex: index, Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, protocol))}
	// The default sizes remain where the daemon may not force them, as in a user namespace.
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferSize)
	_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, bufferSize)
	var err error
	s.raw, err = s.file.SyscallConn()
	err = errors.Join(err, configure(fd), unix.Bind(fd, &s.to))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("set up packet socket for probes: %w", err), s.Close())
	}
	return s, nil
}

func (s *socket) write(data []byte) error {
	var sent error
	err := s.raw.Control(func(fd uintptr) { sent = unix.Sendto(int(fd), data, 0, &s.to) })
	return errors.Join(err, sent)
}

func (s *socket) read() ([]byte, error) {
	for {
		n, err := s.file.Read(s.in[:])
		if !errors.Is(err, unix.ENETDOWN) { // reported once when the device goes down; it may come up again
			return s.in[:n], err
		}
	}
}

// Close implements Conn.
func (s *socket) Close() error { return s.file.Close() }

func padded(b []byte, size int) []byte { return append(b, make([]byte, max(0, size-len(b)))...) }

// vxlanConn sends frames over a VXLAN device with one forwarding entry, which it points at the peer of each frame.
type vxlanConn struct {
	*socket

	links *netlink.Handle
}

// OpenVXLAN opens a path over a device of kernel.Switch.EnsureProbeDevice. Packets get a mark unless it is zero.
func OpenVXLAN(ns netns.NsHandle, index int, mark uint32) (Conn, error) {
	s, err := openSocket(ns, index, etherType, func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(mark)) })
	if err != nil {
		return nil, err
	}
	s.to.Halen, s.to.Addr = 6, [8]byte{0x02, 0x53, 0xff} // no device has it
	links, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open netlink for probes: %w", err), s.Close())
	}
	return &vxlanConn{s, links}, nil
}

// Send implements Conn. The device has no queue, so a frame has left it when the write returns.
func (c *vxlanConn) Send(to Peer, payload []byte, size int) error {
	if err := c.links.NeighSet(&netlink.Neigh{
		LinkIndex: c.to.Ifindex, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT,
		HardwareAddr: net.HardwareAddr(c.to.Addr[:6]), IP: to.Addr.AsSlice(),
	}); err != nil {
		return err
	}
	return c.write(padded(payload, size))
}

// Receive implements Conn.
func (c *vxlanConn) Receive() ([]byte, error) { return c.read() }

// Close implements Conn.
func (c *vxlanConn) Close() error {
	c.links.Close()
	return c.socket.Close()
}

// tunnelConn sends IPv6 packets between tunnel addresses over a WireGuard device, which picks the peer by them.
type tunnelConn struct {
	*socket

	nodeID   string
	overhead int
}

// OpenTunnel opens a path over a WireGuard device. Overhead is what the network adds to a container's packet before
// it reaches the device.
func OpenTunnel(ns netns.NsHandle, index int, nodeID string, overhead int) (Conn, error) {
	s, err := openSocket(ns, index, unix.ETH_P_IPV6, func(fd int) error {
		const nextHeader = 6
		filter := []unix.SockFilter{
			{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: nextHeader},
			{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: noNextHeader, Jf: 1},
			{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 16},
			{Code: unix.BPF_RET | unix.BPF_K},
		}
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
	})
	if err != nil {
		return nil, err
	}
	return &tunnelConn{s, nodeID, overhead}, nil
}

// Send implements Conn.
func (c *tunnelConn) Send(to Peer, payload []byte, size int) error {
	payload = padded(payload, size+c.overhead-ipv6Header)
	b := binary.BigEndian.AppendUint16([]byte{6 << 4, 0, 0, 0}, uint16(len(payload)))
	b = append(b, noNextHeader, 1)
	b = append(b, netplan.TunnelAddr(c.nodeID).AsSlice()...)
	b = append(b, netplan.TunnelAddr(to.ID).AsSlice()...)
	return c.write(append(b, payload...))
}

// Receive implements Conn.
func (c *tunnelConn) Receive() ([]byte, error) {
	b, err := c.read()
	return b[min(len(b), ipv6Header):], err
}
