package local

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Reservation holds one host port with a socket that is bound but not listening, so that no other process can bind
// the port and nothing answers traffic that the rules do not cover.
type Reservation struct {
	fd   int // -1 if Six holds the port
	port runtime.PortBinding
	Six  *Localhost // proxies the port at ::1; nil if there is no proxy
	// NoProxy keeps ClaimIPv6 from starting Six.
	NoProxy bool
	// ipv6InUse is set while another process has the port at an IPv6 address.
	ipv6InUse bool
}

// Close releases the port.
func (r *Reservation) Close() {
	r.Six.close()
	if r.fd >= 0 {
		_ = unix.Close(r.fd)
	}
}

// atLocalhost reports whether a port is published at 127.0.0.1.
func (r *Reservation) atLocalhost() bool {
	host := r.port.HostIP
	return !host.IsValid() || host.IsUnspecified() || host == netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// Ports tracks the host ports that containers publish. No other process can bind them while they are held.
type Ports struct {
	host *kernel.Space
	log  *slog.Logger
	Held map[string][]*Reservation // by container id
}

// NewPorts returns the published ports of a machine, none yet.
func NewPorts(host *kernel.Space, log *slog.Logger) *Ports {
	return &Ports{host: host, log: log, Held: map[string][]*Reservation{}}
}

// Holder returns the id of the container that publishes a port, empty if none does.
func (h *Ports) Holder(protocol string, port uint16) string {
	for id, held := range h.Held {
		for _, r := range held {
			if r.port.HostPort == port && r.port.Protocol == protocol {
				return id
			}
		}
	}
	return ""
}

// Release releases a container's ports.
func (h *Ports) Release(containerID string) {
	for _, r := range h.Held[containerID] {
		r.Close()
	}
	delete(h.Held, containerID)
}

// ReleasePort releases one port of a container, on all addresses.
func (h *Ports) ReleasePort(containerID, protocol string, port uint16) {
	h.Held[containerID] = slices.DeleteFunc(h.Held[containerID], func(r *Reservation) bool {
		match := r.port.HostPort == port && r.port.Protocol == protocol
		if match {
			r.Close()
		}
		return match
	})
}

// Close releases all ports.
func (h *Ports) Close() {
	for id := range h.Held {
		h.Release(id)
	}
}

// Reserve reserves the ports of the container at addr, allocating those that are unspecified. fresh reports whether
// any port was newly reserved.
func (h *Ports) Reserve(
	containerID string, addr netip.Addr, want []runtime.PortBinding,
) (published []runtime.PortBinding, fresh bool, err error) {
	held := h.Held[containerID]
	var added []*Reservation
	undo := func() {
		for _, r := range added {
			r.Close()
		}
	}
	for _, p := range want {
		if r := find(held, p); r != nil {
			if p.HostIP == netip.IPv6Loopback() {
				r.Six.to.Store(new(netip.AddrPortFrom(addr, p.ContainerPort)))
			}
			published = append(published, r.port)
			continue
		}
		r, err := h.reserve(addr, p, len(want) >= portrange.Large)
		if err != nil {
			undo()
			return nil, false, err
		}
		added = append(added, r)
		published = append(published, r.port)
	}
	h.Held[containerID] = append(held, added...)
	return published, len(added) > 0, nil
}

// atIPv6 reports whether a port is published at an IPv6 address of the machine, and nowhere else.
func atIPv6(p runtime.PortBinding) bool { return p.HostIP.Is6() && !p.HostIP.IsUnspecified() }

// reserve holds one port of a container. One of many gets no proxy at ::1, which costs a socket and its buffers.
func (h *Ports) reserve(addr netip.Addr, p runtime.PortBinding, oneOfMany bool) (r *Reservation, err error) {
	if atIPv6(p) {
		return firstFree(p, func(p runtime.PortBinding) (*Reservation, error) { return h.bindIPv6(addr, p) })
	}
	if err := kernel.Within(h.host.NS, func() (err error) { r, err = BindPort(p); return err }); err != nil {
		return nil, err
	}
	r.NoProxy = oneOfMany
	switch {
	case r.opensIPv6():
		h.ClaimIPv6(r)
	case r.atLocalhost() && !r.NoProxy:
		r.Six = h.serveLocalhost(r.port.Protocol, r.port.HostPort)
	}
	return r, nil
}

// bindIPv6 holds a container's port at an IPv6 address. At ::1, it proxies the port to addr.
func (h *Ports) bindIPv6(addr netip.Addr, p runtime.PortBinding) (r *Reservation, err error) {
	p.Protocol = cmp.Or(p.Protocol, "tcp")
	if p.Protocol == "sctp" {
		return nil, model.Errorf(model.Unimplemented, "port %d/%s cannot be published at the IPv6 address %s, only TCP and UDP can",
			p.ContainerPort, p.Protocol, p.HostIP)
	}
	if !p.HostIP.IsLoopback() {
		at := &unix.SockaddrInet6{Port: int(p.HostPort), Addr: p.HostIP.As16()}
		err = kernel.Within(h.host.NS, func() (err error) { r, err = bindSocket(p, unix.AF_INET6, at, false); return err })
		return r, err
	}
	at := netip.AddrPortFrom(p.HostIP, p.HostPort)
	six, port, err := h.serve(p.Protocol, at, netip.AddrPortFrom(addr, p.ContainerPort))
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return nil, model.Errorf(model.Conflict, "Bind for %s failed: port is already allocated", at)
	case err != nil:
		return nil, fmt.Errorf("publish %s/%s: %w", at, p.Protocol, err)
	}
	p.HostPort = port
	return &Reservation{fd: -1, port: p, Six: six}, nil
}

func find(held []*Reservation, p runtime.PortBinding) *Reservation {
	for _, r := range held {
		if r.port.Protocol == p.Protocol && r.port.HostIP == p.HostIP && r.port.ContainerPort == p.ContainerPort &&
			p.Allows(r.port.HostPort) {
			return r
		}
	}
	return nil
}

// BindPort binds one host port: any free port for zero, or the first free port of a range.
func BindPort(p runtime.PortBinding) (*Reservation, error) { return firstFree(p, bindPort) }

// firstFree binds the first port of a range that is free.
func firstFree(p runtime.PortBinding, bind func(runtime.PortBinding) (*Reservation, error)) (*Reservation, error) {
	last := max(p.HostPort, p.LastPort)
	for p.LastPort = 0; ; p.HostPort++ {
		r, err := bind(p)
		if model.KindOf(err) != model.Conflict || p.HostPort == last {
			return r, err
		}
	}
}

func bindPort(p runtime.PortBinding) (*Reservation, error) {
	if p.Protocol == "" {
		p.Protocol = "tcp"
	}
	host := p.HostIP
	if !host.IsValid() || host.IsUnspecified() {
		host = netip.IPv4Unspecified()
	}
	return bindSocket(p, unix.AF_INET, &unix.SockaddrInet4{Port: int(p.HostPort), Addr: host.As4()}, false)
}

// HoldAt holds a port of the routing mesh at one address, also if the machine does not have that address now. If relay
// is valid, the address is ::1, and what arrives is passed on to relay.
func (h *Ports) HoldAt(protocol string, at, relay netip.AddrPort) (r *Reservation, err error) {
	p := runtime.PortBinding{Protocol: protocol, HostIP: at.Addr(), HostPort: at.Port()}
	if relay.IsValid() {
		p.ContainerPort = relay.Port()
		return h.bindIPv6(relay.Addr(), p)
	}
	family, to := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Port: int(p.HostPort), Addr: p.HostIP.As16()})
	if p.HostIP.Is4() {
		family, to = unix.AF_INET, &unix.SockaddrInet4{Port: int(p.HostPort), Addr: p.HostIP.As4()}
	}
	err = kernel.Within(h.host.NS, func() (err error) { r, err = bindSocket(p, family, to, true); return err })
	return r, err
}

// bindFreely lets a socket of either family be bound to an address that the machine does not have.
func bindFreely(fd int) error { return unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1) }

func bindSocket(p runtime.PortBinding, family int, at unix.Sockaddr, free bool) (*Reservation, error) {
	var kind, proto int
	switch p.Protocol {
	case "tcp":
		kind, proto = unix.SOCK_STREAM, unix.IPPROTO_TCP
	case "udp":
		kind, proto = unix.SOCK_DGRAM, unix.IPPROTO_UDP
	case "sctp":
		kind, proto = unix.SOCK_STREAM, unix.IPPROTO_SCTP
	default:
		return nil, model.Errorf(model.Invalid, "invalid protocol %q", p.Protocol)
	}
	fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, proto)
	if errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.ESOCKTNOSUPPORT) {
		return nil, model.Errorf(model.Unimplemented, "port %d/%s cannot be published: the kernel of this node has no %s", p.ContainerPort,
			p.Protocol, strings.ToUpper(p.Protocol))
	}
	if err != nil {
		return nil, fmt.Errorf("publish port %d/%s: %w", p.HostPort, p.Protocol, err)
	}
	r := &Reservation{fd: fd, port: p}
	if family == unix.AF_INET6 {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)
	}
	if err == nil && free {
		err = bindFreely(fd)
	}
	if err == nil {
		err = unix.Bind(fd, at)
	}
	if err != nil {
		r.Close()
		host := p.HostIP
		if !host.IsValid() {
			host = netip.IPv4Unspecified()
		}
		if errors.Is(err, unix.EADDRINUSE) {
			return nil, model.Errorf(model.Conflict, "Bind for %s failed: port is already allocated", netip.AddrPortFrom(host, p.HostPort))
		}
		return nil, fmt.Errorf("publish %s/%s: %w", netip.AddrPortFrom(host, p.HostPort), p.Protocol, err)
	}
	bound, err := unix.Getsockname(fd)
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("publish port %d/%s: %w", p.HostPort, p.Protocol, err)
	}
	switch a := bound.(type) {
	case *unix.SockaddrInet4:
		r.port.HostPort = uint16(a.Port)
	case *unix.SockaddrInet6:
		r.port.HostPort = uint16(a.Port)
	}
	return r, nil
}
