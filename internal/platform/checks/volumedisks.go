package checks

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// diskFresh is how long the answer about a volume's disk is used.
const diskFresh = 10 * time.Second

// VolumeDisks watches the file systems of volumes that are not on the disk of the data directory, which Space checks.
// Its zero value is ready to use, and it is safe for concurrent use.
type VolumeDisks struct {
	mu    sync.Mutex
	disks map[string]*volumeDisk // by directory
}

type volumeDisk struct {
	shortage string
	checked  time.Time // zero during a check
}

// Shortage returns what the file system of dir was short of at the last check, or "". It never blocks: checks run in
// the background, one at a time for a directory, because a file server may not respond.
func (v *VolumeDisks) Shortage(dir, dataDir string) string {
	v.mu.Lock()
	defer v.mu.Unlock()
	d := v.disks[dir]
	if d != nil && (d.checked.IsZero() || time.Since(d.checked) < diskFresh) {
		return d.shortage
	}
	if d == nil {
		if v.disks == nil {
			v.disks = map[string]*volumeDisk{}
		}
		maps.DeleteFunc(v.disks, func(_ string, d *volumeDisk) bool { return !d.checked.IsZero() && time.Since(d.checked) > 6*diskFresh })
		d = new(volumeDisk)
		v.disks[dir] = d
	}
	d.checked = time.Time{}
	go func() {
		found := volumeShortage(dir, dataDir)
		v.mu.Lock()
		defer v.mu.Unlock()
		d.shortage, d.checked = found, time.Now()
	}()
	return d.shortage
}

// VolumeSpace returns the check for free space in the directory of all volumes, if that is not on the disk of the data
// directory.
func VolumeSpace(dir, dataDir string) Check {
	return Check{
		Name: "volumes", For: "space for volumes", Lost: "writes to volumes and standby copies fail or soon will",
		Remedy: "delete files or unused volumes, or enlarge the disk", Fresh: 30 * time.Second,
		Probe: func(context.Context) error {
			if shortage := volumeShortage(dir, dataDir); shortage != "" {
				return errors.New(shortage + " on the disk of " + dir)
			}
			return nil
		},
	}
}

// volumeShortage has no absolute minimum, unlike isLittle: a volume's disk may be small on purpose.
func volumeShortage(dir, dataDir string) string {
	var own, data unix.Stat_t
	var fs unix.Statfs_t
	switch {
	case unix.Stat(dir, &own) != nil, unix.Stat(dataDir, &data) != nil, own.Dev == data.Dev, unix.Statfs(dir, &fs) != nil:
		return ""
	case fs.Bavail*uint64(fs.Bsize) < min(fs.Blocks*uint64(fs.Bsize)/littlePart, littleBytes):
		return "little space is left"
	case fs.Ffree < fs.Files/littlePart:
		return "few inodes are left"
	default:
		return ""
	}
}
