package keeper

import (
	"errors"
	"fmt"
	"net/netip"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/detached"
)

// Ports are where a container's resolver listens. Zero without one.
type Ports struct{ UDP, TCP uint16 }

// sockets are the sockets of one container's resolver. The daemon holds them as raw descriptors, outside Go's
// poller, so that queries to the keeper do not wake it.
type sockets struct{ udp, tcp int }

func (s sockets) files() []int { return []int{s.udp, s.tcp} }

func (s sockets) close() error { return detached.CloseAll(s.files()) }

// openSockets binds sockets to ephemeral ports on an address in the calling thread's network namespace.
func openSockets(at netip.Addr) (s sockets, err error) {
	const flags = unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
	s = sockets{-1, -1}
	defer func() {
		if err != nil {
			for _, fd := range s.files() {
				if fd >= 0 {
					err = errors.Join(err, unix.Close(fd))
				}
			}
			err = fmt.Errorf("open resolver: %w", err)
		}
	}()
	addr := &unix.SockaddrInet4{Addr: at.As4()}
	s.udp, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|flags, 0)
	if err != nil {
		return s, err
	}
	err = unix.Bind(s.udp, addr)
	if err != nil {
		return s, err
	}
	s.tcp, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|flags, 0)
	if err != nil {
		return s, err
	}
	err = unix.Bind(s.tcp, addr)
	if err != nil {
		return s, err
	}
	return s, unix.Listen(s.tcp, unix.SOMAXCONN)
}

func (s sockets) ports() Ports {
	port := func(fd int) uint16 {
		if a, err := unix.Getsockname(fd); err == nil {
			if a, ok := a.(*unix.SockaddrInet4); ok {
				return uint16(a.Port)
			}
		}
		return 0
	}
	return Ports{port(s.udp), port(s.tcp)}
}

// in reports whether the sockets are in the calling thread's network namespace, which may have been recreated under
// the same name.
func (s sockets) in() bool {
	ns, err := spaceOf(s.udp)
	if err != nil {
		return false
	}
	defer unix.Close(ns) //nolint:errcheck // read-only
	var has, own unix.Stat_t
	return unix.Fstat(ns, &has) == nil && unix.Stat("/proc/thread-self/ns/net", &own) == nil && has.Ino == own.Ino
}

// same reports whether two descriptors are of one socket.
func same(a, b int) bool {
	var x, y unix.Stat_t
	return unix.Fstat(a, &x) == nil && unix.Fstat(b, &y) == nil && x.Ino == y.Ino && x.Dev == y.Dev
}

// spaceOf opens the network namespace of a socket.
func spaceOf(socket int) (int, error) {
	ns, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(socket), unix.SIOCGSKNS, 0)
	if errno != 0 {
		return -1, fmt.Errorf("find network namespace of socket: %w", errno)
	}
	return int(ns), nil
}

// ownSpace opens the calling thread's network namespace.
func ownSpace() (int, error) {
	ns, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("find network namespace: %w", err)
	}
	return ns, nil
}

// within runs f on a thread in a network namespace. The thread returns to its own before it
// is used for anything else.
func within(ns int, f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		own, err := ownSpace()
		if err == nil {
			defer unix.Close(own) //nolint:errcheck // only held open
			err = unix.Setns(ns, unix.CLONE_NEWNET)
		}
		if err != nil {
			runtime.UnlockOSThread()
			done <- fmt.Errorf("enter network namespace: %w", err)
			return
		}
		err = f()
		if back := unix.Setns(own, unix.CLONE_NEWNET); back != nil {
			done <- errors.Join(err, back) // the thread stays locked and dies with this goroutine
			return
		}
		runtime.UnlockOSThread()
		done <- err
	}()
	return <-done
}
