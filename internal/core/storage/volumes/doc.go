// Package volumes keeps one record for each local volume, and decides from it where a task has its data.
//
// A record lists the volume's copies, and its consumers: the slots that have started on it, each bound to one copy. One
// copy is the home, which has the volume's data; a consumer of any other has a separate copy. Locate is the only
// function that reads records for placement. If it cannot tell which copy is right, a protected task waits for a user's
// choice.
//
// Records change in five ways:
//
//   - A node claims the volumes of a task before it starts it (Claim).
//   - The leader sees a task run on another copy (Observe).
//   - A node reports the volumes that it holds (Report).
//   - A user assigns, releases, dismisses or removes volumes, removes a node or restores the state.
//   - A transfer or a backup holds a slot, and a transfer switches the consumers of a copy to another (Hold, Switch).
//
// Other packages see the records by copy (Copies) or by slot (Find, List). The package has no state: its functions read a
// snapshot or write to a transaction. docs/decisions/volume-records.md gives the reasons.
package volumes
