// Package local implements a host's local network: the bridge that gives its containers external connectivity, and
// the ports that they publish on this host only.
//
//   - bridge, links: the bridge, and the links of containers to it
//   - subnets: chooses subnets that the host does not use
//   - mtu: the MTU of bridge and links, which follows the host's
//   - isolation: keeps containers without a common network from reaching each other
//   - rules: the table that forwards published ports to containers and masquerades egress traffic
//   - ports: reserves published ports, so that no other process can bind them
//   - ipv6: forwards IPv6 clients to published ports
//   - localhost: proxies published ports at ::1
//   - router: enables IP forwarding on the host without opening it to other traffic
//
// The data plane provides the desired state (Plan), allocates container addresses, and calls everything here under its
// own lock. Only Localhost has goroutines, which exit when its port is released.
package local
