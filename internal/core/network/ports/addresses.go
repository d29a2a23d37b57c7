package ports

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// Bindings maps published ports to the addresses they are restricted to. An unlisted port is open on all addresses.
type Bindings map[Port][]netip.Addr

// Of returns the published port of a port configuration.
func Of(c *api.PortConfig) Port { return Port{c.GetProtocol(), c.GetPublishedPort()} }

// ReadBindings parses netspec.PublishAddressLabel from a service's labels. On error, callers publish none of the
// service's ports, because it is unknown which of them should be restricted.
func ReadBindings(labels map[string]string) (Bindings, error) {
	value := labels[netspec.PublishAddressLabel]
	if strings.TrimSpace(value) == "" {
		return nil, nil //nolint:nilnil // nothing is bound
	}
	out, err := readAddresses(value)
	maps.DeleteFunc(out, func(_ Port, addrs []netip.Addr) bool { return slices.ContainsFunc(addrs, netip.Addr.IsUnspecified) })
	return out, err
}

// readAddresses returns the sorted addresses that a label's value names for each port, including 0.0.0.0 and ::.
func readAddresses(value string) (map[Port][]netip.Addr, error) {
	out := map[Port][]netip.Addr{}
	for entry := range strings.SplitSeq(value, ",") {
		port, addr, err := readBinding(entry)
		if err != nil {
			return nil, fmt.Errorf("label %s: %q: %w", netspec.PublishAddressLabel, strings.TrimSpace(entry), err)
		}
		out[port] = append(out[port], addr)
	}
	for port, addrs := range out {
		slices.SortFunc(addrs, netip.Addr.Compare)
		out[port] = slices.Compact(addrs)
	}
	return out, nil
}

func readBinding(entry string) (port Port, addr netip.Addr, err error) {
	key, text, ok := strings.Cut(entry, "=")
	number, protocol, _ := strings.Cut(strings.TrimSpace(key), "/")
	n, err := strconv.ParseUint(number, 10, 16)
	if !ok || err != nil || n == 0 {
		return port, addr, fmt.Errorf("write PORT[/PROTOCOL]=ADDRESS with a published port from 1 to %d, as in 5432=127.0.0.1", 1<<16-1)
	}
	value, known := api.PortConfig_Protocol_value[strings.ToUpper(cmp.Or(protocol, "tcp"))]
	if !known {
		return port, addr, fmt.Errorf("the protocol %q must be tcp, udp or sctp", protocol)
	}
	port, text = Port{api.PortConfig_Protocol(value), uint32(n)}, strings.Trim(text, " \t\n[]")
	addr, err = netip.ParseAddr(text)
	switch addr = addr.Unmap(); {
	case err != nil:
		return port, addr, fmt.Errorf("%q is not an IP address: write an address of a node, such as 127.0.0.1", text)
	case addr.IsMulticast() || addr.Zone() != "" || addr.Is6() && addr.IsLinkLocalUnicast():
		return port, addr, fmt.Errorf("%s is a multicast or link-local address: write another address of a node", text)
	case addr.Is6() && !addr.IsUnspecified() && port.Protocol == api.PortConfig_SCTP:
		return port, addr, fmt.Errorf("an SCTP port cannot be bound to the IPv6 address %s: write an IPv4 address", addr)
	}
	return port, addr, nil
}

// Unpublished returns the bound ports that a service's spec does not publish, sorted.
func (b Bindings) Unpublished(spec *api.ServiceSpec) []Port {
	var out []Port
	for port := range b {
		if !slices.ContainsFunc(spec.GetEndpoint().GetPorts(), func(c *api.PortConfig) bool { return Of(c) == port }) {
			out = append(out, port)
		}
	}
	slices.SortFunc(out, func(x, y Port) int {
		return cmp.Or(cmp.Compare(x.Number, y.Number), cmp.Compare(x.Protocol, y.Protocol))
	})
	return out
}

// Texts returns the addresses of a port as text; nil if it is not bound.
func (b Bindings) Texts(p Port) []string {
	var out []string
	for _, a := range b[p] {
		out = append(out, a.String())
	}
	return out
}

// Label returns the value of netspec.PublishAddressLabel that ReadBindings reads as b.
func (b Bindings) Label() string {
	var entries []string
	for port, addresses := range b {
		for _, a := range addresses {
			entries = append(entries, fmt.Sprintf("%d/%s=%s", port.Number, strings.ToLower(port.Protocol.String()), a))
		}
	}
	slices.Sort(entries)
	return strings.Join(entries, ",")
}
