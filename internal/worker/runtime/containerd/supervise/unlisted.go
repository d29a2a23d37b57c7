package supervise

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"go.etcd.io/bbolt"

	"github.com/skep-dev/skep/internal/platform/bolt"
)

// saveUnlisted moves aside the snapshots that are missing from an outdated snapshot database; containerd would
// fail to create new ones in their place. containerd must not be running.
func (c *Containerd) saveUnlisted(ctx context.Context, snapshotterDir string) error {
	db, err := bbolt.Open(filepath.Join(snapshotterDir, "metadata.db"), 0o600, &bbolt.Options{ReadOnly: true, Timeout: 10 * time.Second})
	if errors.Is(err, fs.ErrNotExist) {
		return nil // nor are there file systems
	}
	if err != nil {
		return fmt.Errorf("read containerd's list of file systems: %w", err)
	}
	newest := uint64(0)
	err = db.View(func(tx *bbolt.Tx) error {
		if version := tx.Bucket([]byte("v1")); version != nil {
			if list := version.Bucket([]byte("snapshots")); list != nil {
				newest = list.Sequence()
			}
		}
		return nil
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return fmt.Errorf("read containerd's list of file systems: %w", err)
	}
	entries, err := os.ReadDir(filepath.Join(snapshotterDir, "snapshots"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list file systems: %w", err)
	}
	kept := filepath.Join(c.cfg.Dir, "snapshots.damaged")
	for _, entry := range entries {
		if n, err := strconv.ParseUint(entry.Name(), 10, 64); err != nil || n <= newest {
			continue
		}
		if err := os.MkdirAll(kept, 0o700); err != nil {
			return fmt.Errorf("set file system aside: %w", err)
		}
		to := filepath.Join(kept, entry.Name())
		if _, err := os.Lstat(to); err == nil {
			if _, err := bolt.SetAside(to); err != nil {
				return err
			}
		}
		if err := os.Rename(filepath.Join(snapshotterDir, "snapshots", entry.Name()), to); err != nil {
			return fmt.Errorf("set file system aside: %w", err)
		}
		c.cfg.Log.LogAttrs(ctx, slog.LevelError,
			"a file system that containerd's database does not list was set aside: containerd died creating it, or the database is an older copy",
			slog.String("aside", to))
	}
	return nil
}
