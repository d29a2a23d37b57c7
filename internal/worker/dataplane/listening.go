package dataplane

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

const (
	// Sizes of the kernel's struct inet_diag_req_v2, of the part of inet_diag_msg that is read, and of the whole
	// inet_diag_msg, which is followed by attributes.
	sockRequestBytes = 56
	sockAnswerBytes  = 24
	sockMessageBytes = 72
	// attrOnly6 is INET_DIAG_SKV6ONLY, which the kernel reports for IPv6 sockets without being asked.
	attrOnly6 = 11
	// Socket states. An unconnected datagram socket is in state TCP_CLOSE.
	stateListen = 10
	stateBound  = 7
)

// Listening returns a container's listening TCP sockets and unconnected UDP sockets. Only these states are requested,
// so that the kernel need not walk every connection.
func (d *Dataplane) Listening(containerID string) ([]lifecycle.Socket, error) {
	ns, err := netns.GetFromPath(d.netns(containerID))
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	defer ns.Close() //nolint:errcheck // a read-only descriptor
	r, err := kernel.OpenSocket(ns, unix.NETLINK_INET_DIAG)
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // no data can be lost
	var out []lifecycle.Socket
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		for protocol, state := range map[byte]uint32{unix.IPPROTO_TCP: stateListen, unix.IPPROTO_UDP: stateBound} {
			request := make([]byte, sockRequestBytes)
			request[0], request[1] = family, protocol
			binary.NativeEndian.PutUint32(request[4:], 1<<state)
			var some []lifecycle.Socket
			err := kernel.RetryDump(func() error {
				some = nil
				return r.Dump(nl.SOCK_DIAG_BY_FAMILY, request, func(_ uint16, body []byte) {
					if s, ok := socketOf(protocol, body); ok {
						some = append(some, s)
					}
				})
			})
			if err != nil && (family == unix.AF_INET || !errors.Is(err, unix.ENOENT)) { // a kernel without IPv6
				return nil, fmt.Errorf("list sockets: %w", err)
			}
			out = append(out, some...)
		}
	}
	return out, nil
}

// socketOf parses an inet_diag_msg.
func socketOf(protocol byte, body []byte) (lifecycle.Socket, bool) {
	if len(body) < sockAnswerBytes {
		return lifecycle.Socket{}, false
	}
	port := binary.BigEndian.Uint16(body[4:])
	addr := netip.AddrFrom4([4]byte(body[8:12]))
	if body[0] == unix.AF_INET6 {
		addr = netip.AddrFrom16([16]byte(body[8:24]))
	}
	return lifecycle.Socket{Protocol: protocol, Addr: netip.AddrPortFrom(addr, port), Only6: only6(body)}, true
}

// only6 reports whether the kernel marks a socket as IPv6-only.
func only6(body []byte) bool {
	if len(body) < sockMessageBytes {
		return false
	}
	attrs, err := nl.ParseRouteAttr(body[sockMessageBytes:])
	return err == nil && slices.ContainsFunc(attrs, func(a syscall.NetlinkRouteAttr) bool {
		return a.Attr.Type == attrOnly6 && len(a.Value) == 1 && a.Value[0] == 1
	})
}
