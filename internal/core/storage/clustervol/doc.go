// Package clustervol decides about cluster volumes, which CSI drivers provide: which volumes a task gets and on which
// nodes it may use them ([Pool]), and what the leader must record and ask of a driver next ([Decide], [Calls]).
//
// A volume's record holds one publish status for each node that it may be attached to. The status is written before
// the driver is called and removed only after the driver has detached the volume, so a new leader continues from the
// state alone. A status only moves forward:
//
//	PENDING_PUBLISH → PUBLISHED → PENDING_NODE_UNPUBLISH → PENDING_UNPUBLISH → removed
//
// An [Exclusive] volume has at most one status, so it is never attached twice.
//
// The package is pure. control/volumectl calls the controllers of drivers, and worker/csinode mounts volumes.
package clustervol
