// Package policy has the rules by which a node's switch lets packets to containers of closed networks,
// and from them. They are a table in the namespace of the switch, where no container can change them.
//
// No connection is tracked there: kernels differ in whether they can do that for bridges, and what was
// let in once would go on when its rule is gone. Each packet is judged by itself instead. It may pass if
// the receiver lets the sender to its port, or if the sender lets the receiver to the port that the
// packet comes from: then it is an answer. An answer does not open a connection, and one by UDP has to
// follow a question.
//
// The rules know containers by the names of their links, which follow from their ids, so a table is
// complete before a link is made. Addresses are elements of maps: a packet costs the same however many
// there are, and a change adds or removes elements.
//
//   - rules: the table
//   - match: what its rules are made of
//   - refused: what it refused lately
//
// Nothing here keeps state or is called by several goroutines at once.
package policy
