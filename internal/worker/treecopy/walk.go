package treecopy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/continuity/sysx"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

const selinuxLabel = "security.selinux"

// file is an entry of a tree.
type file struct {
	*safepath.Entry

	// link is the path at which the walk first met the file, if it has met it before.
	link string
}

type inode struct{ device, number uint64 }

// walk is [safepath.Walk], and also finds hard links.
func walk(ctx context.Context, dir string, visit func(*file) error) error {
	return safepath.Walk(ctx, dir, withLinks(visit))
}

// withLinks returns the visitor of one walk, which finds the hard links among the entries that it meets.
func withLinks(visit func(*file) error) func(*safepath.Entry) error {
	first := map[inode]string{}
	return func(e *safepath.Entry) error {
		f := &file{Entry: e}
		if key := (inode{f.Stat.Dev, f.Stat.Ino}); !f.Is(unix.S_IFDIR) && f.Stat.Nlink > 1 {
			f.link = first[key]
			if f.link == "" {
				first[key] = f.Path
			}
		}
		return visit(f)
	}
}

// attributes returns everything about a file but its content.
func (f *file) attributes() (*skepv1.TreeAttributes, error) {
	if f.link != "" {
		return &skepv1.TreeAttributes{Link: []byte(f.link)}, nil
	}
	a := &skepv1.TreeAttributes{Mode: f.Stat.Mode, Uid: f.Stat.Uid, Gid: f.Stat.Gid}
	a.MtimeSeconds, a.MtimeNanos = f.Stat.Mtim.Unix()
	switch f.Stat.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		a.Size = f.Stat.Size
	case unix.S_IFBLK, unix.S_IFCHR:
		a.Device = f.Stat.Rdev
	case unix.S_IFLNK:
		target, err := f.Readlink()
		if err != nil {
			return nil, err
		}
		a.Target = []byte(target)
	}
	names, err := xattrNames(f.FD)
	if err != nil {
		return nil, fmt.Errorf("list the extended attributes of %q: %w", f.Path, err)
	}
	for _, name := range names {
		switch value, err := sysx.Getxattr(safepath.Proc(f.FD), name); {
		case err == nil:
			a.Xattrs = append(a.Xattrs, &skepv1.ExtendedAttribute{Name: []byte(name), Value: value})
		case !errors.Is(err, unix.ENODATA):
			return nil, fmt.Errorf("read the extended attribute %q of %q: %w", name, f.Path, err)
		}
	}
	return a, nil
}

// xattrNames returns the sorted names of the extended attributes that are copied.
func xattrNames(fd int) ([]string, error) {
	names, err := sysx.Listxattr(safepath.Proc(fd))
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	slices.SortFunc(names, strings.Compare)
	return slices.DeleteFunc(names, func(name string) bool { return name == selinuxLabel }), err
}
