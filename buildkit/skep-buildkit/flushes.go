package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/moby/buildkit/cache/metadata"
	"github.com/moby/buildkit/util/bklog"
	"github.com/moby/buildkit/util/db"
	bolt "go.etcd.io/bbolt"
)

// A build changes the cache's records dozens of times. While builds run, these changes are not flushed to disk, and a
// marker says so. A power failure can then damage the records, so the next boot starts with an empty cache. Images and
// layers are stored by containerd, and are always flushed.

const (
	recordsFile = "metadata.db"
	keysFile    = "cache.db"
	// markerFile holds the ID of the boot in which the records are not being flushed.
	markerFile = "unflushed"
	// flushDelay is the time from the end of the last build until the records are flushed.
	flushDelay = 2 * time.Second
)

// flushes switches the flushes of the cache's records off and on. It is safe for concurrent use.
type flushes struct {
	root    string
	bootID  []byte
	records db.Transactor

	mu     sync.Mutex
	builds int
	off    bool
}

// openRecords opens the cache's records in a directory, or empty ones after a power failure. held has their leases.
func openRecords(ctx context.Context, root string, held leases.Manager) (*metadata.Store, *flushes, error) {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err == nil {
		err = discardDamagedCache(ctx, root, bootID, held)
	}
	if err != nil {
		return nil, nil, err
	}
	records, err := metadata.NewStore(filepath.Join(root, recordsFile))
	if err != nil {
		return nil, nil, err
	}
	f := &flushes{root: root, bootID: bootID, records: records.DB()}
	return records, f, f.flush() // what a killed process has left
}

// discardDamagedCache deletes the cache if the host has stopped while its records were not being flushed.
func discardDamagedCache(ctx context.Context, root string, bootID []byte, held leases.Manager) error {
	marked, err := os.ReadFile(filepath.Join(root, markerFile))
	if errors.Is(err, fs.ErrNotExist) || err == nil && bytes.Equal(marked, bootID) { // the kernel still has all changes
		return nil
	}
	bklog.L.Warn("the host has stopped during a build, so the build cache is discarded")
	list, err := held.List(ctx, fmt.Sprintf("labels.%q", ownerLabel))
	errs := []error{err, os.RemoveAll(filepath.Join(root, recordsFile)), os.RemoveAll(filepath.Join(root, keysFile))}
	for _, l := range list {
		errs = append(errs, held.Delete(ctx, l))
	}
	if err := errors.Join(append(errs, syncPath(root))...); err != nil {
		return err
	}
	return os.Remove(filepath.Join(root, markerFile))
}

// during runs a build without flushes.
func (f *flushes) during(build func()) {
	f.change(1)
	defer func() { time.AfterFunc(flushDelay, func() { f.change(-1) }) }()
	build()
}

// change adds to the number of builds that run or have just ended.
func (f *flushes) change(builds int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.builds += builds
	if f.off == (f.builds > 0) {
		return
	}
	if err := f.set(f.builds > 0); err != nil {
		bklog.L.WithError(err).Warn("cannot change the flushing of the build cache")
	}
}

// flush writes the records to disk, and resumes their flushes until the next build.
func (f *flushes) flush() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.set(false)
}

// set switches flushes off or on. The marker is on disk for as long as any change may not be. Callers hold mu.
func (f *flushes) set(off bool) error {
	marker := filepath.Join(f.root, markerFile)
	if off {
		if err := errors.Join(os.WriteFile(marker, f.bootID, 0o600), syncPath(marker), syncPath(f.root)); err != nil {
			return err
		}
	}
	// The setting is safe to change under the lock of a transaction. A commit with flushes writes all earlier ones too.
	if err := f.records.Update(func(tx *bolt.Tx) error { tx.DB().NoSync = off; return nil }); err != nil {
		return err
	}
	f.off = off
	if off {
		return nil
	}
	return os.RemoveAll(marker)
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
