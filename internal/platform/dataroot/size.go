package dataroot

import (
	"context"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/moby/sys/mountinfo"
)

// Sizer measures files and directories on one file system. It does not touch mount points, whose servers may not respond.
type Sizer struct {
	root    string
	mounted map[string]bool
}

// NewSizer returns a Sizer for the data root's file system, as it is mounted now.
func NewSizer(root string) Sizer {
	if resolved, err := filepath.EvalSymlinks(root); err == nil {
		root = resolved
	}
	s := Sizer{root: root, mounted: map[string]bool{}}
	mounts, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(root)) // without them, sizes may be too large
	for _, m := range mounts {
		s.mounted[m.Mountpoint] = m.Mountpoint != root
	}
	return s
}

// Size returns the bytes that are allocated for a path relative to the data root, with all below it but the
// directories in except. It skips what it cannot read, and counts a file with several links once.
func (s Sizer) Size(ctx context.Context, rel string, except ...string) (bytes int64) {
	top := filepath.Join(s.root, rel)
	for dir := top; len(dir) > len(s.root); dir = filepath.Dir(dir) {
		if s.mounted[dir] {
			return 0
		}
	}
	skipped := map[string]bool{}
	for _, dir := range except {
		skipped[filepath.Join(s.root, dir)] = true
	}
	linked := map[uint64]bool{}
	_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error { // it fails only with ctx
		if err != nil {
			return ctx.Err()
		}
		if (s.mounted[path] || skipped[path]) && entry.IsDir() {
			return fs.SkipDir
		}
		if info, err := entry.Info(); err == nil {
			if st := info.Sys().(*syscall.Stat_t); !linked[st.Ino] {
				bytes += st.Blocks * 512
				if st.Nlink > 1 && !entry.IsDir() {
					linked[st.Ino] = true
				}
			}
		}
		return ctx.Err()
	})
	return bytes
}
