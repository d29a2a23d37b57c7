package logarchive

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// The logs take up to one diskShare-th of the file system, and up to maxBytes.
	diskShare = 50
	maxBytes  = 1 << 30
	// minSize is the least that a log counts for, which limits the number of logs.
	minSize = 128 << 10
)

// Prune deletes the logs that are too old. While the others are too large, it deletes the oldest log of the service that
// takes the most space, so that a crash loop does not displace the logs of other services.
func (a *Archive) Prune(now time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	limit, err := a.limit()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	logs, _, listErr := a.List(func(string) bool { return true })
	if err := cmp.Or(err, listErr); err != nil {
		return err
	}
	cutoff := now.Add(-a.MaxAge)
	byService, sizes, total := map[string][]Log{}, map[string]int64{}, int64(0)
	for _, l := range logs {
		if l.End.Before(cutoff) {
			if err := remove(l); err != nil {
				return err
			}
			continue
		}
		byService[l.ServiceID] = append(byService[l.ServiceID], l)
		sizes[l.ServiceID] += max(l.Size, minSize)
		total += max(l.Size, minSize)
	}
	ids := slices.Sorted(maps.Keys(sizes))
	for total > limit {
		id := slices.MaxFunc(ids, func(x, y string) int { return cmp.Compare(sizes[x], sizes[y]) })
		oldest := byService[id][0]
		if err := remove(oldest); err != nil {
			return err
		}
		byService[id] = byService[id][1:]
		sizes[id] -= max(oldest.Size, minSize)
		total -= max(oldest.Size, minSize)
	}
	return a.removeEmptyServices(sizes, cutoff)
}

// limit returns the size that the logs may have.
func (a *Archive) limit() (int64, error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(a.Dir, &disk); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: a.Dir, Err: err}
	}
	return cmp.Or(a.MaxBytes, min(maxBytes, int64(disk.Blocks)*disk.Bsize/diskShare)), nil
}

// remove deletes a log, and records that. The order frees space first on a full disk.
func remove(l Log) error {
	dir := filepath.Dir(l.Path)
	return errors.Join(os.RemoveAll(dir), raiseBegin(filepath.Dir(dir), l.End))
}

// removeEmptyServices removes the directories of the services that have had no log since cutoff. sizes has the others.
func (a *Archive) removeEmptyServices(sizes map[string]int64, cutoff time.Time) error {
	services, err := readDir(a.Dir)
	if err != nil {
		return err
	}
	for _, service := range services {
		dir := filepath.Join(a.Dir, service.Name())
		id, _, _ := strings.Cut(service.Name(), ".")
		if !service.IsDir() || sizes[id] > 0 || !beginOf(dir).Before(cutoff) {
			continue
		}
		if err := errors.Join(raiseBegin(a.Dir, beginOf(dir)), os.RemoveAll(dir)); err != nil {
			return err
		}
	}
	return nil
}
