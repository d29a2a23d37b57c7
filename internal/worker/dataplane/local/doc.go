// Package local is the network of one machine: the bridge that leads its containers to the rest of the
// world, and the ports that they publish on this machine alone.
//
//   - bridge, links: the bridge, and the links of containers to it
//   - subnets: chooses subnets that the machine does not use
//   - mtu: their MTU, which follows the host's
//   - isolation: keeps containers without a common network from reaching each other
//   - rules: the table that leads published ports to containers, and containers out
//   - ports: holds published ports, so that no other process gets them
//   - localhost: passes on what comes to a published port at ::1
//   - router: lets the machine forward packets, and keeps it closed to everybody else
//
// The data plane says what shall be (Plan), keeps the addresses of containers, and calls everything here
// under its own lock. Localhost alone has goroutines, which end when its port is given back.
package local
