package volumespec

// The text of a temporary hold on a slot's volumes begins with one of these prefixes, which tell what holds it.
const (
	TransferHold = "waiting for the "
	BackupHold   = "stopped for the backup of "
)
