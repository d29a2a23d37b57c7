package proxy

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"strconv"
	"strings"
)

// The PROXY protocol is specified in HAProxy's doc/proxy-protocol.txt.
const (
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
	// maxProxyLine is the longest header of version 1.
	maxProxyLine = 107
	// maxProxyBlock bounds the addresses and extensions of version 2.
	maxProxyBlock = 4096
)

var errProxyHeader = errors.New("invalid PROXY protocol header")

// readProxyHeader reads a PROXY header of version 1 or 2, and nothing beyond it. It returns the source address and
// the destination port, which are zero for the proxy's own connections, such as health checks.
func readProxyHeader(r io.Reader) (netip.Addr, uint16, error) {
	start := make([]byte, len(proxySignature), maxProxyLine) // shorter than any header
	if _, err := io.ReadFull(r, start); err != nil {
		return netip.Addr{}, 0, err
	}
	switch {
	case string(start) == proxySignature:
		return readProxyBlock(r)
	case bytes.HasPrefix(start, []byte("PROXY ")):
		return readProxyLine(r, start)
	default:
		return netip.Addr{}, 0, errProxyHeader
	}
}

// readProxyLine reads the rest of a header of version 1.
func readProxyLine(r io.Reader, line []byte) (netip.Addr, uint16, error) {
	for !bytes.HasSuffix(line, []byte("\r\n")) {
		if len(line) == maxProxyLine {
			return netip.Addr{}, 0, errProxyHeader
		}
		line = append(line, 0)
		if _, err := io.ReadFull(r, line[len(line)-1:]); err != nil {
			return netip.Addr{}, 0, err
		}
	}
	fields := strings.Split(string(line[:len(line)-2]), " ")
	if fields[1] == "UNKNOWN" {
		return netip.Addr{}, 0, nil
	}
	if len(fields) != 6 || fields[1] != "TCP4" && fields[1] != "TCP6" {
		return netip.Addr{}, 0, errProxyHeader
	}
	source, err := netip.ParseAddr(fields[2])
	port, _ := strconv.ParseUint(fields[5], 10, 16) // zero if it is malformed
	if err != nil || source.Zone() != "" || source.Is4() != (fields[1] == "TCP4") {
		return netip.Addr{}, 0, errProxyHeader
	}
	return source.Unmap(), uint16(port), nil
}

// readProxyBlock reads a header of version 2 after its signature.
func readProxyBlock(r io.Reader) (netip.Addr, uint16, error) {
	const (
		commandLocal, commandProxy = 0x20, 0x21
		familyNone, tcp4, tcp6     = 0x00, 0x11, 0x21
		tcp4Bytes, tcp6Bytes       = 12, 36
	)
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return netip.Addr{}, 0, err
	}
	command, family, size := head[0], head[1], binary.BigEndian.Uint16(head[2:])
	if command != commandLocal && command != commandProxy || size > maxProxyBlock {
		return netip.Addr{}, 0, errProxyHeader
	}
	block := make([]byte, size)
	if _, err := io.ReadFull(r, block); err != nil {
		return netip.Addr{}, 0, err
	}
	switch {
	case command == commandLocal || family == familyNone:
		return netip.Addr{}, 0, nil
	case family == tcp4 && size >= tcp4Bytes:
		return netip.AddrFrom4([4]byte(block)), binary.BigEndian.Uint16(block[tcp4Bytes-2:]), nil
	case family == tcp6 && size >= tcp6Bytes:
		return netip.AddrFrom16([16]byte(block)).Unmap(), binary.BigEndian.Uint16(block[tcp6Bytes-2:]), nil
	default:
		return netip.Addr{}, 0, errProxyHeader
	}
}
