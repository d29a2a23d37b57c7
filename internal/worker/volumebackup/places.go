package volumebackup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// This file finds out which places of an order can be stored.

// place is a directory, a file or a volume as it is on this node.
type place struct {
	order  *skepv1.PlaceOrder
	report *skepv1.PlaceReport
	// path leads to it without a symbolic link.
	path   string
	isFile bool
	// except are the paths below it that a backup leaves out, relative to it.
	except []string
}

// Measure reports on each volume and directory of an order. When ctx ends, the sizes are lower bounds.
func (c *Call) Measure(ctx context.Context, order *skepv1.BackupOrder) (reports []*skepv1.PlaceReport, _ error) {
	orders := slices.Clone(order.GetPlaces())
	for _, v := range order.GetVolumes() {
		if !slices.ContainsFunc(orders, func(o *skepv1.PlaceOrder) bool { return o.GetName() == v.GetName() }) {
			orders = append(orders, &skepv1.PlaceOrder{Name: v.GetName()})
		}
	}
	for _, o := range orders {
		p, err := c.inspect(ctx, o, true)
		if err != nil && ctx.Err() == nil {
			return nil, err
		}
		reports = append(reports, p.report)
	}
	return reports, nil
}

// inspect examines a place. It measures it if it is asked to.
func (c *Call) inspect(ctx context.Context, order *skepv1.PlaceOrder, measure bool) (*place, error) {
	p := &place{order: order, report: &skepv1.PlaceReport{Name: order.GetName()}}
	f, err := c.openPlace(ctx, order)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR):
		p.report.Omission = skepv1.PlaceReport_MISSING
		return p, nil
	case errors.Is(err, unix.ELOOP):
		p.report.Omission = skepv1.PlaceReport_LINK
		return p, nil
	case err != nil:
		return p, err
	}
	defer func() { _ = f.Close() }() // only examined
	info, err := f.Stat()
	if err == nil {
		p.path, err = os.Readlink(safepath.Proc(int(f.Fd())))
	}
	if err != nil {
		return p, err
	}
	isDirectory := backups.IsDirectory(order.GetName())
	switch p.isFile = info.Mode().IsRegular(); {
	case isDirectory && (!p.isFile && !info.IsDir() || c.isReserved(p.path)):
		p.report.Omission = skepv1.PlaceReport_NO_DATA
		return p, nil
	case order.GetLimited() && !hostfs.Local(p.path):
		p.report.Omission = skepv1.PlaceReport_NETWORK
		return p, nil
	case isDirectory:
		p.report.Mounts, err = mountsBelow(p.path)
		if err != nil {
			return p, err
		}
	}
	if measure {
		err = p.measure(ctx, f)
	}
	p.report.Mounts = slices.DeleteFunc(p.report.Mounts, p.isNested)
	return p, err
}

// openPlace opens a place with O_PATH. The path of a directory may have the links of the host's admin, but none
// in a directory that tasks can write to.
func (c *Call) openPlace(ctx context.Context, order *skepv1.PlaceOrder) (*os.File, error) {
	name := order.GetName()
	switch {
	case !backups.IsDirectory(name):
		dir, err := c.Engine.VolumeDir(ctx, name, "")
		if err != nil {
			return nil, err
		}
		return safepath.OpenWithin("/", filepath.Join(dir, name, "_data"))
	case order.GetWithin() != "":
		return openBeneath(order.GetWithin(), name)
	default:
		return safepath.OpenWithin("/", name)
	}
}

// openBeneath opens a path with O_PATH, and fails with ELOOP if it has a link below one of its ancestors.
func openBeneath(ancestor, path string) (*os.File, error) {
	rel, err := filepath.Rel(ancestor, path)
	if err != nil {
		return nil, err
	}
	dir, err := safepath.OpenWithin("/", ancestor)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }() // a path only
	fd, err := unix.Openat2(int(dir.Fd()), rel, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// isReserved reports whether a path without links belongs to the system, or overlaps Skep's own data or the target.
func (c *Call) isReserved(path string) bool {
	overlaps := func(dir string) bool {
		resolved, err := filepath.EvalSymlinks(dir)
		return filepath.IsAbs(dir) && err == nil && hostpath.Overlap(path, resolved)
	}
	return !hostpath.MayHoldData(path) || overlaps(c.DataRoot) || overlaps(c.location)
}

// mountsBelow returns the outermost mount points below a directory.
func mountsBelow(dir string) (points []string, _ error) {
	list, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}
	slices.SortFunc(list, func(a, b *mountinfo.Info) int { return len(a.Mountpoint) - len(b.Mountpoint) })
	for _, m := range list {
		isHidden := slices.ContainsFunc(points, func(outer string) bool { return hostpath.Within(outer, m.Mountpoint) })
		if m.Mountpoint != dir && !isHidden {
			points = append(points, m.Mountpoint)
		}
	}
	return points, nil
}

// nested returns the places below it, relative to it.
func (p *place) nested() (list []string) {
	for _, name := range p.order.GetNested() {
		if rel, err := filepath.Rel(p.order.GetName(), name); err == nil && filepath.IsLocal(rel) && rel != "." {
			list = append(list, rel)
		}
	}
	return list
}

// isNested reports whether a path without links is within one of the places below it.
func (p *place) isNested(path string) bool {
	return slices.ContainsFunc(p.nested(), func(rel string) bool { return hostpath.Within(filepath.Join(p.path, rel), path) })
}

// measure sums up the space that the files of the open place use.
func (p *place) measure(ctx context.Context, f *os.File) error {
	skipped := p.nested()
	for _, point := range p.report.GetMounts() {
		rel, _ := filepath.Rel(p.path, point) // it is below
		skipped = append(skipped, rel)
	}
	return safepath.WalkFD(ctx, int(f.Fd()), func(e *safepath.Entry) error {
		switch isSkipped := slices.Contains(skipped, e.Path); {
		case isSkipped && e.Is(unix.S_IFDIR):
			return fs.SkipDir
		case !isSkipped && e.Is(unix.S_IFREG):
			p.report.Bytes += uint64(min(e.Stat.Size, e.Stat.Blocks*512))
		}
		return nil
	})
}

// selectPlaces finds the directories of the backup, and removes from its order the volumes that are left out.
func (b *backup) selectPlaces(ctx context.Context) (reports []*skepv1.PlaceReport, _ error) {
	for _, order := range b.order.GetPlaces() {
		p, err := b.inspect(ctx, order, false)
		if err != nil {
			return nil, fmt.Errorf("examine %s: %w", order.GetName(), err)
		}
		reports = append(reports, p.report)
		if p.report.GetOmission() != skepv1.PlaceReport_NONE {
			b.order.Volumes = slices.DeleteFunc(b.order.Volumes, func(v *skepv1.TransferredVolume) bool { return v.GetName() == order.GetName() })
		} else if backups.IsDirectory(order.GetName()) {
			b.directories = append(b.directories, p)
		}
	}
	return reports, nil
}
