package netspec

import (
	"net/netip"

	"github.com/skep-dev/skep/api"
)

const (
	// InternetLabel is the cluster label of a swarm whose nodes reach each other across the Internet. With the value
	// "true", WireGuard encrypts every overlay network.
	InternetLabel = "skep.internet"
	// InternetMTU limits the overlay packets between the nodes of such a swarm. It fits PPPoE and common tunnels.
	InternetMTU = 1420

	// LocalAddrLabel is the engine label with the address that NAT translates to a node's data path address. Only nodes
	// behind NAT report it, and only in a swarm with InternetLabel.
	LocalAddrLabel = "skep.local-addr"
	// AdvertiseAddrLabel is the engine label with the IP address that a node with LocalAddrLabel advertises.
	AdvertiseAddrLabel = "skep.advertise-addr"
)

// Internet reports whether a swarm with these settings spans the Internet.
func Internet(c *api.ClusterSpec) bool {
	return c.GetAnnotations().GetLabels()[InternetLabel] == "true"
}

// LocalAddr returns the value of a node's LocalAddrLabel.
func LocalAddr(n *api.Node) string {
	return n.GetDescription().GetEngine().GetLabels()[LocalAddrLabel]
}

// BehindNAT reports whether NAT hides a node from others. It does not hide one that advertises the NAT's own address,
// as a cloud's server with a public address does.
func BehindNAT(n *api.Node) bool {
	return LocalAddr(n) != "" && n.GetDescription().GetEngine().GetLabels()[AdvertiseAddrLabel] != n.GetStatus().GetAddr()
}

// Public reports whether an address is routed on the Internet.
func Public(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !netip.MustParsePrefix("100.64.0.0/10").Contains(ip)
}
