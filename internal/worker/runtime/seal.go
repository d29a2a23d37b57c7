package runtime

import (
	"context"
)

// A Sealer encrypts the on-disk records of task containers, because their configuration is
// the swarm's data.
type Sealer interface {
	// Unseal supplies the keys, which are queried again whenever a record is written. Until then,
	// task containers keep running, without names and labels, and cannot be started. When it
	// returns without an error, all records that can be decrypted are sealed with the first
	// key.
	Unseal(ctx context.Context, keys Keys) error
}

// Keys are the node's own keys for encrypting task records.
type Keys interface {
	// TaskKeys returns the key to seal with, followed by others that existing records may be sealed
	// with.
	TaskKeys() ([][]byte, error)
}
