// Package encryptall decides when a swarm encrypts all its overlay networks, and makes the changes that encrypt running
// networks in place.
//
// That takes two writes. Prepare gives each network a port, at which the nodes set up and probe WireGuard while the
// traffic stays unencrypted. Commit then moves the traffic there, or Revert takes the ports back. Package
// control/netencryption tests the paths in between.
package encryptall
