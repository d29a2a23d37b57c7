package policy

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// TCP header flags.
const (
	synFlag = 0x02
	ackFlag = 0x10
)

// sctpInit is the type of the SCTP chunk that opens an association.
const sctpInit = 1

func load(base expr.PayloadBase, offset, size, register uint32) expr.Any {
	return &expr.Payload{DestRegister: register, Base: base, Offset: offset, Len: size}
}

func is(loaded expr.Any, data ...byte) []expr.Any {
	return []expr.Any{loaded, &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: data}}
}

func not(loaded expr.Any, data ...byte) []expr.Any {
	return []expr.Any{loaded, &expr.Cmp{Op: expr.CmpOpNeq, Register: nft.Reg0, Data: data}}
}

// masked compares the loaded value with data after applying mask. It covers as many bytes as the mask has.
func masked(op expr.CmpOp, loaded expr.Any, mask, data []byte) []expr.Any {
	return []expr.Any{
		loaded,
		&expr.Bitwise{SourceRegister: nft.Reg0, DestRegister: nft.Reg0, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask))},
		&expr.Cmp{Op: op, Register: nft.Reg0, Data: data},
	}
}

// ether matches a frame's EtherType.
func ether(kind uint16) []expr.Any {
	return is(&expr.Meta{Key: expr.MetaKeyPROTOCOL, Register: nft.Reg0}, binary.BigEndian.AppendUint16(nil, kind)...)
}

// family is what differs between IPv4 and IPv6.
type family struct {
	ether    uint16
	key      nftables.SetDatatype
	size     uint32 // of an address
	from, to uint32 // where the addresses are in the header
	icmp     byte
	ask      byte // ICMP's echo request
	answer   byte
	errors   []byte
	digit    string // for names of sets
}

func families() [2]family {
	return [2]family{
		{
			ether: unix.ETH_P_IP, key: nftables.TypeIPAddr, size: 4, from: 12, to: 16, digit: "4",
			icmp: unix.IPPROTO_ICMP, ask: 8, answer: 0, errors: []byte{3, 11, 12},
		},
		{
			ether: unix.ETH_P_IPV6, key: nftables.TypeIP6Addr, size: 16, from: 8, to: 24, digit: "6",
			icmp: unix.IPPROTO_ICMPV6, ask: 128, answer: 129, errors: []byte{1, 2, 3, 4},
		},
	}
}

// familiesOf returns the address families whose packets a table sees.
func familiesOf(t *nftables.Table) []family {
	all := families()
	if t.Family == nftables.TableFamilyIPv4 {
		return all[:1]
	}
	return all[:]
}

func (f family) has(a netip.Addr) bool { return a.BitLen() == int(f.size)*8 }

func (f family) source(register uint32) expr.Any {
	return load(expr.PayloadBaseNetworkHeader, f.from, f.size, register)
}

func (f family) destination(register uint32) expr.Any {
	return load(expr.PayloadBaseNetworkHeader, f.to, f.size, register)
}

// laterFragment matches all fragments except the first; they carry no ports.
func (f family) laterFragment() []expr.Any {
	offset := load(expr.PayloadBaseNetworkHeader, 6, 2, nft.Reg0)
	mask := []byte{0x1f, 0xff}
	if f.ether == unix.ETH_P_IPV6 {
		offset = &expr.Exthdr{DestRegister: nft.Reg0, Type: unix.IPPROTO_FRAGMENT, Offset: 2, Len: 2, Op: expr.ExthdrOpIpv6}
		mask = []byte{0xff, 0xf8}
	}
	return append(ether(f.ether), masked(expr.CmpOpNeq, offset, mask, []byte{0, 0})...)
}

// message matches a kind of ICMP message.
func (f family) message(kind byte) []expr.Any {
	return slices.Concat(ether(f.ether), nft.Protocol(f.icmp), is(load(expr.PayloadBaseTransportHeader, 0, 1, nft.Reg0), kind))
}

// Offsets of the ports in the TCP, UDP and SCTP headers.
const (
	sourcePort      = 0
	destinationPort = 2
)

// port matches one of the ports of a packet.
func port(r netplan.PortRange, offset uint32) []expr.Any {
	loaded := load(expr.PayloadBaseTransportHeader, offset, 2, nft.Reg0)
	from, to := binary.BigEndian.AppendUint16(nil, r.From), binary.BigEndian.AppendUint16(nil, r.To)
	match := nft.Protocol(r.Protocol)
	if r.From == r.To {
		return append(match, is(loaded, from...)...)
	}
	return append(match, loaded, &expr.Range{Op: expr.CmpOpEq, Register: nft.Reg0, FromData: from, ToData: to})
}

func verdict(kind expr.VerdictKind, chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: kind, Chain: chain}}
}

func accept() []expr.Any { return verdict(expr.VerdictAccept, "") }

// rule puts the parts of a rule together.
func rule(parts ...[]expr.Any) nft.Rule { return nft.Rule{Exprs: slices.Concat(parts...)} }
