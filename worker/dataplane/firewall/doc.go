// Package firewall finds out whether other firewalls of a machine drop what containers and other
// nodes send, and lets it pass after an administrator has run `skep net allow`.
//
//   - firewall: looks when any rule of the machine has changed, and opens chains that drop packets
//   - passage: the packets that have to pass, as rules see them
//   - input: the swarm's own ports, and the rules that open them
//   - foreign: works out from the rules of others what they would do with a packet
//   - legacy: the same for the old iptables, which the kernel keeps apart from nftables
//
// An Others remembers what it saw last. The data plane owns it and calls it under its own lock.
package firewall
