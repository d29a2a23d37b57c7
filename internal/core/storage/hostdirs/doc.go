// Package hostdirs keeps track of the data that services have in bind mounts. It has two kinds of records:
//
//   - A directory that the swarm creates has a record of its node, so that it is created only once (Claim).
//   - A service has a record of the nodes on which it has used each path (Observe), from which Findings derives what
//     status reports.
//
// Package volumes places the tasks. This package has no state: its functions read a snapshot or write to a transaction.
package hostdirs
