// Package policy builds the rules that filter traffic to and from containers on closed networks. They form a table in
// the switch's namespace, where no container can change them.
//
// The rules do not use connection tracking: kernel support for it on bridges varies, and an established connection
// would outlive the rule that allowed it. Each packet is evaluated on its own instead. It passes if the receiver allows
// the sender on the destination port, or if the sender allows the receiver on the source port, which makes it a reply.
// A reply must not open a connection, and a UDP reply must follow a request.
//
// The rules identify containers by their link names, which derive from their ids, so a table is complete before a link
// is created. Addresses are map elements: the cost per packet does not depend on their number, and a change only adds
// or removes elements.
//
//   - rules: the table
//   - outward: the host's tables for the local network, which do use connection tracking
//   - match: the expressions in the rules
//   - refused: recently denied traffic
//   - probe: tests for kernel support
//
// Nothing here keeps state or is called concurrently.
package policy
