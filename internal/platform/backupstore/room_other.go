//go:build !linux

package backupstore

import "errors"

// checkRoom fails, because only nodes store backups. Clients use this package to read them.
func (Store) checkRoom(int) error { return errors.ErrUnsupported }
