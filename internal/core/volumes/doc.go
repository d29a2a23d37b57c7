// Package volumes decides which node holds the data of each slot of a service, and keeps the records of that.
//
// A record is found by service name and slot, so it outlives its service. It names a node and the ids that the
// volumes have on that node's disk. Records change in five ways:
//
//   - A node claims the volumes of a task before it starts it (Claim).
//   - The leader sees a task run on another node, and moves the record there (Observe).
//   - A node reports the ids of its volumes, and records follow it if it has a new node id (Report).
//   - A user assigns, releases or dismisses volumes, or removes a node.
//   - A transfer or a backup holds a slot, and a transfer switches it to a new copy (Hold, Switch).
//
// The package has no state. Its functions read a snapshot or write to a transaction. core/sched sends tasks to the
// node of their record, and core/health reports what needs a user's decision.
package volumes
