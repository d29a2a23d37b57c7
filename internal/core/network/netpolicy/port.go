package netpolicy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// IP protocol numbers.
const (
	TCP  = 6
	UDP  = 17
	SCTP = 132
)

// Port is an inclusive range of ports of one protocol.
type Port struct {
	Protocol uint32
	From, To uint32
}

// String returns p in label syntax.
func (p Port) String() string {
	text := strconv.FormatUint(uint64(p.From), 10)
	if p.To != p.From {
		text += "-" + strconv.FormatUint(uint64(p.To), 10)
	}
	if p.Protocol != TCP {
		text += "/" + protocolName(p.Protocol)
	}
	return text
}

// Has reports whether a port is in the range.
func (p Port) Has(protocol, port uint32) bool {
	return p.Protocol == protocol && p.From <= port && port <= p.To
}

func protocolName(number uint32) string {
	switch number {
	case UDP:
		return "udp"
	case SCTP:
		return "sctp"
	default:
		return "tcp"
	}
}

// portOf returns the well-known port of a protocol name, or 0 if the name is unknown.
func portOf(name string) (port uint32, udp bool) {
	switch strings.ToLower(name) {
	case "ssh":
		return 22, false
	case "smtp":
		return 25, false
	case "dns":
		return 53, true
	case "http":
		return 80, false
	case "ntp":
		return 123, true
	case "ldap":
		return 389, false
	case "https":
		return 443, false
	case "syslog":
		return 514, true
	case "mqtt":
		return 1883, false
	case "nfs":
		return 2049, false
	case "mysql":
		return 3306, false
	case "postgres", "postgresql":
		return 5432, false
	case "amqp":
		return 5672, false
	case "redis":
		return 6379, false
	case "memcached":
		return 11211, false
	case "mongodb":
		return 27017, false
	default:
		return 0, false
	}
}

// ParsePort parses a port number, range or name, with an optional protocol that defaults to TCP. A name
// may expand to both a TCP and a UDP port.
func ParsePort(text string) ([]Port, error) {
	number, name, named := strings.Cut(text, "/")
	protocol := uint32(TCP)
	switch strings.ToLower(name) {
	case "udp":
		protocol = UDP
	case "sctp":
		protocol = SCTP
	case "tcp", "":
		if named && name == "" {
			return nil, fmt.Errorf("port %q has no protocol: write 53/udp", text)
		}
	default:
		return nil, fmt.Errorf("port %q: the protocol must be tcp, udp or sctp", text)
	}
	if known, udp := portOf(number); known != 0 {
		if udp && !named { // these protocols use UDP, and TCP for large messages
			return []Port{{TCP, known, known}, {UDP, known, known}}, nil
		}
		return []Port{{protocol, known, known}}, nil
	}
	first, last, ranged := strings.Cut(number, "-")
	if !ranged {
		last = first
	}
	from, err := strconv.ParseUint(first, 10, 16)
	to, err2 := strconv.ParseUint(last, 10, 16)
	if err != nil || err2 != nil || from == 0 || to < from {
		return nil, fmt.Errorf("port %q is not a number from 1 to 65535, a range such as 8000-8100, or a name such as https", text)
	}
	return []Port{{protocol, uint32(from), uint32(to)}}, nil
}

// SortPorts returns the ports sorted, with overlapping and adjacent ranges merged.
func SortPorts(ports []Port) []Port {
	var out []Port
	for _, p := range slices.SortedFunc(slices.Values(ports), func(a, b Port) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.From, b.From), cmp.Compare(b.To, a.To))
	}) {
		if last := len(out) - 1; last >= 0 && out[last].Protocol == p.Protocol && p.From <= out[last].To+1 {
			out[last].To = max(out[last].To, p.To)
			continue
		}
		out = append(out, p)
	}
	return out
}
