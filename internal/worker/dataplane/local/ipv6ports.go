package local

import (
	"errors"
	"fmt"
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// opensIPv6 reports whether a port is published at [::], or without an address.
func (r *Reservation) opensIPv6() bool {
	host := r.port.HostIP
	return !host.IsValid() || host.IsUnspecified() && (host.Is6() || r.port.DefaultIP)
}

// IPv6InUse reports whether another process had the port at an IPv6 address at the last ClaimIPv6. That process keeps its
// IPv6 clients.
func (r *Reservation) IPv6InUse() bool { return r.ipv6InUse }

// ClaimIPv6 proxies a port that is held at all IPv4 addresses at ::1, which also keeps other processes from listening on
// [::]. It does nothing while another process has the port at an IPv6 address: repeat it while IPv6InUse is true.
func (h *Ports) ClaimIPv6(r *Reservation) {
	protocol, port := r.port.Protocol, r.port.HostPort
	inUse := errors.Is(kernel.Within(h.host.NS, func() error { return tryIPv6(protocol, port) }), unix.EADDRINUSE)
	if inUse && !r.ipv6InUse {
		h.log.Warn("published port does not serve IPv6 clients: another process is listening on it; stop that process",
			slog.String("port", fmt.Sprintf("%d/%s", port, protocol)))
	}
	r.ipv6InUse = inUse
	if !inUse && !r.NoProxy {
		r.Six = h.serveLocalhost(protocol, port)
	}
}

// tryIPv6 binds a port at all IPv6 addresses, and releases it.
func tryIPv6(protocol string, port uint16) error {
	kind := map[string]int{"tcp": unix.SOCK_STREAM, "udp": unix.SOCK_DGRAM}[protocol]
	if kind == 0 {
		return nil
	}
	fd, err := unix.Socket(unix.AF_INET6, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)          //nolint:errcheck // nothing was written
	if kind == unix.SOCK_STREAM { // closed connections do not count
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	if err := errors.Join(err, unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)); err != nil {
		return err
	}
	return unix.Bind(fd, &unix.SockaddrInet6{Port: int(port)})
}

// ForIPv6 returns the TCP and UDP ports that a container publishes at IPv6 addresses other than ::1. With unbound, it
// includes those that name no address.
func (h *Ports) ForIPv6(containerID string, unbound bool) (ports []runtime.PortBinding) {
	for _, r := range h.Held[containerID] {
		if r.ipv6InUse {
			h.ClaimIPv6(r)
		}
		wanted := r.port.HostIP.Is6() && !r.port.HostIP.IsLoopback() || unbound && r.opensIPv6()
		if wanted && !r.ipv6InUse && r.port.Protocol != "sctp" {
			ports = append(ports, r.port)
		}
	}
	return ports
}
