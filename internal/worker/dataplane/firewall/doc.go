// Package firewall detects whether the host's other firewalls drop traffic of containers and other nodes, and adds
// rules that accept it once an administrator has run `skep net allow`.
//
//   - firewall: re-evaluates whenever a rule on the host changes, and opens chains that drop packets
//   - passage: the packets that must be accepted, as rules see them
//   - input: the swarm's own ports, and the rules that open them
//   - port: whether a port for users is open, and how an administrator opens it
//   - foreign: simulates other firewalls' rules on a packet
//   - legacy: the same for legacy iptables, which the kernel keeps separate from nftables
//
// An Others caches its last result. The data plane owns it and calls it under its own lock.
package firewall
