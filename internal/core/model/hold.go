package model

import (
	"strings"

	"github.com/skep-dev/skep/api"
)

// The reason for a temporary hold on a slot's volumes begins with one of these prefixes. The scheduler copies the reason
// into the error of the slot's pending task.
const (
	TransferHold = "waiting for the "
	BackupHold   = "stopped for the backup of "
)

// AwaitsHold reports whether the scheduler last left a task pending for a move, restore or backup of its volumes.
func AwaitsHold(t *api.Task) bool {
	why := t.GetStatus().GetErr()
	return t.GetStatus().GetState() == api.TaskState_PENDING && (strings.Contains(why, TransferHold) || strings.Contains(why, BackupHold))
}
