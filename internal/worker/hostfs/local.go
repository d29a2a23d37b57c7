package hostfs

import (
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// The types of file systems that package unix lacks.
const (
	gfs2Magic   = 0x01161970
	gpfsMagic   = 0x47504653
	lustreMagic = 0x0bd00bd0
)

// Local reports whether a path is a directory or a regular file, and not on a network file system. It may block.
func Local(path string) bool {
	var fs unix.Statfs_t
	info, err := os.Stat(path)
	return err == nil && (info.IsDir() || info.Mode().IsRegular()) && unix.Statfs(path, &fs) == nil && !networked(uint32(fs.Type))
}

// Networked reports whether a path is on a network file system. It may block.
func Networked(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && networked(uint32(fs.Type))
}

// networked reports whether several hosts may share a type of file system. FUSE counts, as GlusterFS and SSHFS use it.
func networked(magic uint32) bool {
	return slices.Contains([]uint32{
		unix.NFS_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC,
		unix.V9FS_MAGIC, unix.AFS_SUPER_MAGIC, unix.AFS_FS_MAGIC, unix.OCFS2_SUPER_MAGIC, unix.AUTOFS_SUPER_MAGIC,
		gfs2Magic, gpfsMagic, lustreMagic,
	}, magic)
}
