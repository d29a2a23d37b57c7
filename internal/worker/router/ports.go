package router

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"
)

// backlog is the number of connections that may wait for a router. The kernel lowers it to net.core.somaxconn.
const backlog = 65535

// ports holds the listening sockets by port. They are raw descriptors, outside Go's poller, so that connections do not
// wake the daemon.
type ports map[uint16]int

// open opens the wanted ports and closes all others. It reports whether the set of sockets changed.
func (p ports) open(wanted ...uint16) (changed bool, err error) {
	for port, fd := range p {
		if !slices.Contains(wanted, port) {
			_ = unix.Close(fd)
			delete(p, port)
			changed = true
		}
	}
	var errs []error
	for _, port := range wanted {
		if _, open := p[port]; open {
			continue
		}
		fd, err := listen(port)
		switch {
		case errors.Is(err, unix.EADDRINUSE):
			errs = append(errs, fmt.Errorf("another program listens on port %d: stop it, or choose other ports with `skep https enable`", port))
		case err != nil:
			errs = append(errs, fmt.Errorf("listen on port %d: %w", port, err))
		default:
			p[port], changed = fd, true
		}
	}
	return changed, errors.Join(errs...)
}

// adopt takes the sockets of a running router.
func (p ports) adopt(files []int) {
	for _, fd := range files {
		var port uint16
		switch a, _ := unix.Getsockname(fd); a := a.(type) {
		case *unix.SockaddrInet4:
			port = uint16(a.Port)
		case *unix.SockaddrInet6:
			port = uint16(a.Port)
		}
		if _, known := p[port]; known || port == 0 {
			_ = unix.Close(fd)
		} else {
			p[port] = fd
		}
	}
}

func (p ports) files() []int { return slices.Collect(maps.Values(p)) }

// listen opens a port on all addresses, with one socket for IPv4 and IPv6 unless the kernel has no IPv6.
func listen(port uint16) (int, error) {
	const kind = unix.SOCK_STREAM | unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
	var addr unix.Sockaddr = &unix.SockaddrInet6{Port: int(port)}
	fd, err := unix.Socket(unix.AF_INET6, kind, 0)
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 0)
	} else if errors.Is(err, unix.EAFNOSUPPORT) {
		addr = &unix.SockaddrInet4{Port: int(port)}
		fd, err = unix.Socket(unix.AF_INET, kind, 0)
	}
	if err == nil {
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	if err == nil {
		err = unix.Bind(fd, addr)
	}
	if err == nil {
		err = unix.Listen(fd, backlog)
	}
	if err != nil && fd >= 0 {
		_ = unix.Close(fd)
	}
	return fd, err
}
