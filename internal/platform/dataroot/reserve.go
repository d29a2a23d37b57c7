package dataroot

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// The reserve has several files, so that it lasts for several starts, and frees inodes too.
const (
	reserveDir   = "reserve"
	reserveFiles = 8
	reserveFile  = 1 << 20
	// enoughBytes and enoughInodes are what a start, or a removal of images, needs.
	enoughBytes  = 2 * reserveFile
	enoughInodes = 2
	// reserveMargin must be free for the reserve to grow, so that it never takes the last space.
	reserveMargin = 4 * reserveFiles * reserveFile
)

// FillReserve allocates what the reserve lacks, if the disk has room. It ignores errors: a node works without one.
func FillReserve(root string) {
	for n := range reserveFiles {
		path := reservePath(root, n)
		if st := new(unix.Stat_t); unix.Stat(path, st) == nil && st.Blocks*512 >= reserveFile { // a copy may be sparse
			continue
		}
		if bytes, _ := free(root); bytes < reserveMargin || os.MkdirAll(filepath.Dir(path), 0o700) != nil {
			return
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil || errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, reserveFile), f.Close()) != nil {
			return
		}
	}
}

// ReleaseReserve frees a part of the reserve if the disk is full, and reports whether it did.
func ReleaseReserve(root string) (released bool) {
	bytes, inodes := free(root)
	if bytes < enoughBytes && canAllocate(root, enoughBytes) {
		bytes = enoughBytes
	}
	// Some file systems count freed space only later, so it is not measured again.
	for n := 0; n < reserveFiles && (bytes < enoughBytes || inodes < enoughInodes); n++ {
		if os.Remove(reservePath(root, n)) == nil {
			bytes, inodes, released = bytes+reserveFile, inodes+1, true
		}
	}
	if released {
		_ = Sync(root) // ext4 reuses the blocks only after a commit of its journal, which follows within seconds anyway
	}
	return released
}

// canAllocate reports whether this process can allocate space, which may be among the blocks that are reserved for root.
// The number of free blocks does not tell, because on ext4 it includes up to 16 MiB that not even root can use.
func canAllocate(dir string, bytes int64) bool {
	f, err := os.OpenFile(dir, unix.O_TMPFILE|os.O_WRONLY, 0o600)
	return err == nil && errors.Join(unix.Fallocate(int(f.Fd()), 0, 0, bytes), f.Close()) == nil
}

func reservePath(root string, n int) string { return filepath.Join(root, reserveDir, strconv.Itoa(n)) }

// free returns what any user can allocate on the file system of dir. What is unknown or unlimited is large.
func free(dir string) (bytes, inodes uint64) {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return math.MaxInt64, math.MaxInt64
	}
	if fs.Files == 0 {
		fs.Ffree = math.MaxInt64
	}
	return fs.Bavail * uint64(fs.Bsize), fs.Ffree
}
