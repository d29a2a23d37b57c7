package kernel

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// The netlink library reads the whole table a second time to delete entries, and omits which end has closed a
// connection, so this file speaks ctnetlink itself.

const (
	conntrackGet    = unix.NFNL_SUBSYS_CTNETLINK<<8 | nl.IPCTNL_MSG_CT_GET
	conntrackDelete = unix.NFNL_SUBSYS_CTNETLINK<<8 | nl.IPCTNL_MSG_CT_DELETE
	// closeInit is IP_CT_TCP_FLAG_CLOSE_INIT, the flag of the direction that has sent the first FIN.
	closeInit = 4
)

// tuple is the source and destination of one direction of a connection.
type tuple struct{ from, to netip.AddrPort }

// Flow is a tracked connection.
type Flow struct {
	protocol       uint8
	request, reply tuple
	state          uint8 // of TCP
	serverClosed   bool  // the server has sent the first FIN
	// key holds the attributes that identify the entry.
	key []byte
}

// Client returns the address that has opened the connection.
func (f Flow) Client() netip.Addr { return f.request.from.Addr() }

// Server returns the address that replies, which is a backend if the client has connected to a VIP.
func (f Flow) Server() netip.Addr { return f.reply.from.Addr() }

// ForgetResetFlows makes the calling thread's namespace drop the entry of a TCP connection as soon as that is reset. By
// default, the entry stays for ten seconds. If the server has sent the reset, the entry then leads the client's next
// connection from that port to the same server, which may be gone.
func ForgetResetFlows() error {
	return Sysctls([2]string{"net/netfilter/nf_conntrack_tcp_timeout_close", "0"})
}

// closed reports whether both ends have closed a TCP connection. The kernel replaces such an entry when the client
// reuses its port, often with the same id, so whatever is meant for the old connection would hit the new one.
func (f Flow) closed() bool {
	return f.protocol == unix.IPPROTO_TCP && (f.state == nl.TCP_CONNTRACK_TIME_WAIT || f.state == nl.TCP_CONNTRACK_CLOSE)
}

// EndFlows deletes a namespace's conntrack entries from and to removed addresses. It returns the open TCP connections
// among them, and calls other, unless it is nil, with each remaining entry. After the deletion, a connection's next
// segment reaches another backend, which resets it; an end that is only waiting needs ResetSockets or ResetClients.
//
// Unless the namespace has no entries, a call takes milliseconds, because all namespaces share one hash table.
func EndFlows(ns netns.NsHandle, gone map[netip.Addr]bool, other func(Flow)) ([]Flow, error) {
	if tracksNothing(ns) {
		return nil, nil
	}
	r, err := OpenSocket(ns, unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, err
	}
	defer r.Close() //nolint:errcheck // all replies were read
	var ended []Flow
	err = r.Dump(conntrackGet, make([]byte, nl.SizeofNfgenmsg), func(_ uint16, body []byte) {
		switch f := readFlow(body); {
		case f.closed():
		case gone[f.Client()] || gone[f.Server()]:
			f.key = flowKey(body)
			ended = append(ended, f)
		case other != nil:
			other(f)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	var errs []error
	for i, f := range ended {
		r.request(conntrackDelete, 0)
		r.out = append(r.out, f.key...)
		r.end()
		if r.full() || i == len(ended)-1 {
			errs = append(errs, r.flush("terminate connections", unix.ENOENT))
		}
	}
	return slices.DeleteFunc(ended, func(f Flow) bool { return f.protocol != unix.IPPROTO_TCP }), errors.Join(errs...)
}

// tracksNothing reports whether a namespace is known to have no conntrack entries.
func tracksNothing(ns netns.NsHandle) bool {
	var count []byte
	err := Within(ns, func() (err error) { count, err = os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count"); return err })
	return err == nil && string(count) == "0\n"
}

// flowKey returns the body of the request that deletes a dumped entry.
func flowKey(body []byte) []byte {
	key := Socket{out: []byte{body[0], unix.NFNETLINK_V0, 0, 0}}
	attributes(body[nl.SizeofNfgenmsg:], func(kind uint16, value []byte) {
		switch kind {
		case nl.CTA_TUPLE_ORIG:
			key.attribute(kind|unix.NLA_F_NESTED, value)
		case nl.CTA_ZONE, nl.CTA_ID:
			key.attribute(kind, value)
		}
	})
	return key.out
}

func readFlow(body []byte) (f Flow) {
	attributes(body[min(len(body), nl.SizeofNfgenmsg):], func(kind uint16, value []byte) {
		switch kind {
		case nl.CTA_TUPLE_ORIG:
			f.protocol, f.request = readTuple(value)
		case nl.CTA_TUPLE_REPLY:
			_, f.reply = readTuple(value)
		case nl.CTA_PROTOINFO:
			attributes(value, func(protocol uint16, info []byte) {
				if protocol == nl.CTA_PROTOINFO_TCP {
					attributes(info, f.readTCP)
				}
			})
		}
	})
	return f
}

func (f *Flow) readTCP(kind uint16, value []byte) {
	switch {
	case len(value) == 0:
	case kind == nl.CTA_PROTOINFO_TCP_STATE:
		f.state = value[0]
	case kind == nl.CTA_PROTOINFO_TCP_FLAGS_REPLY:
		f.serverClosed = value[0]&closeInit != 0
	}
}

func readTuple(data []byte) (protocol uint8, _ tuple) {
	var from, to netip.Addr
	var fromPort, toPort uint16
	attributes(data, func(part uint16, list []byte) {
		attributes(list, func(kind uint16, value []byte) {
			switch {
			case part == nl.CTA_TUPLE_IP && (kind == nl.CTA_IP_V4_SRC || kind == nl.CTA_IP_V6_SRC):
				from, _ = netip.AddrFromSlice(value)
			case part == nl.CTA_TUPLE_IP:
				to, _ = netip.AddrFromSlice(value)
			case part != nl.CTA_TUPLE_PROTO:
			case kind == nl.CTA_PROTO_NUM && len(value) == 1:
				protocol = value[0]
			case kind == nl.CTA_PROTO_SRC_PORT && len(value) == 2:
				fromPort = binary.BigEndian.Uint16(value)
			case kind == nl.CTA_PROTO_DST_PORT && len(value) == 2:
				toPort = binary.BigEndian.Uint16(value)
			}
		})
	})
	return protocol, tuple{netip.AddrPortFrom(from, fromPort), netip.AddrPortFrom(to, toPort)}
}
