// Package backupstore stores encrypted backups in a directory. Backups are written atomically, and only the newest of
// each kind are retained. It also stores a default key for backups that have no key configured.
//
// The caller decides what a backup contains and when to take one. A Store's only state is its directory; writes must
// not be concurrent.
package backupstore
