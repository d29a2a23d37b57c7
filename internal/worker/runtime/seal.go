package runtime

import (
	"context"
	"errors"
)

// ErrNotResealed reports that a record may still be sealed with an older key.
var ErrNotResealed = errors.New("not all records of containers are sealed with the current key")

// A Sealer encrypts the on-disk records of task containers, because their configuration is
// the swarm's data.
type Sealer interface {
	// Unseal supplies the keys, which are queried again whenever a record is written. Until then,
	// task containers keep running, without names and labels, and cannot be started. When it
	// returns without an error, all records that can be decrypted are sealed with the first
	// key. After ErrNotResealed they are usable too, but the older keys must be kept.
	Unseal(ctx context.Context, keys Keys) error
}

// Keys are the node's own keys for encrypting task records.
type Keys interface {
	// TaskKeys returns the key to seal with, followed by others that existing records may be sealed
	// with.
	TaskKeys() ([][]byte, error)
}
