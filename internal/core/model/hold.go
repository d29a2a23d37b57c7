package model

// NoSuitableNode begins the error of a task that the scheduler cannot place. The reasons follow in parentheses.
const NoSuitableNode = "no suitable node"

// The reason for a temporary hold on a slot's volumes begins with one of these prefixes. The scheduler gives it as
// the only reason in the error of the slot's pending task.
const (
	TransferHold = "waiting for the "
	BackupHold   = "stopped for the backup of "
)
