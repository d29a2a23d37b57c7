// Package fastpath lets most packets of closed networks bypass the network policy rules. A small BPF program on each
// port of the switch redirects TCP over IPv4 straight to the destination port if the policies definitely allow it.
//
// The program never drops a packet. Anything that it does not recognize or allow continues to the bridge, where the
// rules of package policy decide. A network therefore works the same without it, and it has a single invariant: it
// must never allow more than those rules.
//
// The program stops with the process that maintains it. Ports call it through a program array that the kernel clears
// when its owner exits, so the next daemon, of any version, finds no stale policy.
//
//   - fastpath: loads the program and puts it at ports
//   - tables: what the program looks up, and how that follows from a plan
//   - program: its instructions
//
// The data plane owns a Path and calls it under its own lock.
package fastpath
