// Package fastpath spares most packets of closed networks the rules of network policies. A small BPF program at each
// port of the switch sends TCP over IPv4 straight to the port that it is for, if the policies surely allow it.
//
// The program refuses nothing. What it does not know or does not allow goes on to the bridge, where the rules of
// package policy decide. So a network works the same without it, and it needs to be right about one thing only: it must
// never let through more than those rules.
//
// It ends with the process that keeps it up to date. Ports call the program through a table that the kernel empties
// when its owner is gone, so the next daemon, of whatever version, meets no stale policy.
//
//   - fastpath: loads the program and puts it at ports
//   - tables: what the program looks up, and how that follows from a plan
//   - program: its instructions
//
// The data plane owns a Path and calls it under its own lock.
package fastpath
