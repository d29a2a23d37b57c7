package netspec

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// EnableIPv6Command adds IPv6 to the ingress network.
const EnableIPv6Command = "skep net enable-ipv6"

// IPv6HostLabel is the engine label, "true", of a node whose host has an IPv6 address that clients can connect to.
const IPv6HostLabel = "skep.ipv6-host"

// NoIPv6Label is the engine label of a node that cannot have IPv6 in the ingress network. Its value is the cause.
const NoIPv6Label = "skep.no-ipv6"

// The values of NoIPv6Label: the kernel has no IPv6, or the ingress network's MTU on the node is below MinIPv6MTU.
const (
	NoIPv6Kernel = "kernel"
	NoIPv6MTU    = "mtu"
)

// MinIPv6MTU is the smallest MTU of a link that has IPv6.
const MinIPv6MTU = 1280

// IPv6Subnet returns the first IPv6 subnet that is allocated to a network, or "".
func IPv6Subnet(n *api.Network) string {
	for _, c := range n.GetIpam().GetConfigs() {
		if isIPv6(c.GetSubnet()) {
			return c.GetSubnet()
		}
	}
	return ""
}

// LacksIPv6 reports whether a node's or a task's attachments include one to a network that has no IPv6 address.
func LacksIPv6(attachments []*api.NetworkAttachment, networkID string) bool {
	return slices.ContainsFunc(attachments, func(a *api.NetworkAttachment) bool {
		return a.GetNetwork().GetId() == networkID && !slices.ContainsFunc(a.GetAddresses(), isIPv6)
	})
}

func isIPv6(cidr string) bool { return strings.Contains(cidr, ":") }

// SameAddresses reports whether two sets of a service's labels have the same PublishAddressLabel, apart from the ports at
// [::]. These are as open as the ports that the label does not name.
func SameAddresses(a, b map[string]string) bool {
	x, y := a[PublishAddressLabel], b[PublishAddressLabel]
	return x == y || slices.Equal(boundEntries(x), boundEntries(y))
}

// boundEntries returns the entries of a value of PublishAddressLabel whose ports are not at [::].
func boundEntries(value string) []string {
	split := func(entry string) (port, addr string) {
		port, addr, _ = strings.Cut(entry, "=")
		return strings.TrimSuffix(strings.ToLower(strings.TrimSpace(port)), "/tcp"), strings.Trim(addr, " []")
	}
	entries, open := strings.Split(value, ","), map[string]bool{}
	for _, entry := range entries {
		if port, addr := split(entry); addr == "::" {
			open[port] = true
		}
	}
	return slices.DeleteFunc(entries, func(entry string) bool {
		port, _ := split(entry)
		return entry == "" || open[port]
	})
}
