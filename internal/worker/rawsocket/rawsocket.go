// Package rawsocket receives and sends on non-blocking sockets without notifying Go's scheduler of each system call.
// That would wake its monitor thread, which then polls, and moves the work to another thread if the kernel takes a
// little longer.
//
// The monitor also preempts goroutines, and an idle process leaves it asleep. So a Caller wakes it now and then, and
// other long work that follows a receive must call WakeScheduler. A Caller is not safe for concurrent use. Waiting for
// a socket is left to its [syscall.RawConn].
package rawsocket

import (
	"encoding/binary"
	"net/netip"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// wakeEvery bounds the calls of a loop that never has to wait, before it can be preempted.
const wakeEvery = 32

// Caller makes the system calls of one loop. The zero value is ready to use.
type Caller struct{ calls uint }

// Address is the IPv4 address of a datagram's sender.
type Address struct {
	raw  [unix.SizeofSockaddrInet4]byte // family, port, address
	size uint32
}

// AddrPort converts the address.
func (a *Address) AddrPort() netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(a.raw[4:])), binary.BigEndian.Uint16(a.raw[2:]))
}

// Receive calls recvfrom. from may be nil.
//
//nolint:gosec // the kernel uses the pointers only during the call
func (c *Caller) Receive(fd uintptr, p []byte, flags int, from *Address) (int, syscall.Errno) {
	var address, size unsafe.Pointer
	if from != nil {
		from.size = unix.SizeofSockaddrInet4
		address, size = unsafe.Pointer(&from.raw), unsafe.Pointer(&from.size)
	}
	for c.count(); ; {
		n, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)),
			uintptr(flags), uintptr(address), uintptr(size))
		if errno != unix.EINTR {
			return max(int(n), 0), errno
		}
	}
}

// Send calls sendto. to is nil for a connected socket.
//
//nolint:gosec // the kernel uses the pointers only during the call
func (c *Caller) Send(fd uintptr, p []byte, to *Address) (int, syscall.Errno) {
	var address unsafe.Pointer
	var size uint32
	if to != nil {
		address, size = unsafe.Pointer(&to.raw), unix.SizeofSockaddrInet4
	}
	for c.count(); ; {
		n, _, errno := syscall.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)),
			unix.MSG_NOSIGNAL, uintptr(address), uintptr(size))
		if errno != unix.EINTR {
			return max(int(n), 0), errno
		}
	}
}

func (c *Caller) count() {
	c.calls++
	if c.calls%wakeEvery == 0 {
		WakeScheduler()
	}
}

// WakeScheduler makes sure that the calling goroutine is preempted if it keeps running.
func WakeScheduler() {
	_, _, _ = syscall.Syscall(unix.SYS_GETPID, 0, 0, 0) // any regular system call does
}
