package model

// NoSuitableNode begins the error of a task that the scheduler cannot place. The reasons follow in parentheses.
const NoSuitableNode = "no suitable node"

// The text of a temporary hold on a slot's volumes begins with one of these prefixes, by which managers before 0.19.0
// tell what holds it.
const (
	TransferHold = "waiting for the "
	BackupHold   = "stopped for the backup of "
)
