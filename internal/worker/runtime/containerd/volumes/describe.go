package volumes

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// scratchDir, below Config.Dir, holds temporary files that may be as large as a volume.
const scratchDir = transfersDir + "/scratch"

// DescribeVolumes implements runtime.VolumeTransfers.
func (s *Store) DescribeVolumes(ctx context.Context, names []string) (list []*skepv1.NodeVolume, free uint64, _ error) {
	all, err := s.ListVolumes(ctx)
	if err != nil {
		return nil, 0, err
	}
	for _, v := range all {
		if _, anonymous := v.Labels[anonymousLabel]; len(names) == 0 && anonymous || len(names) > 0 && !slices.Contains(names, v.Name) {
			continue
		}
		described := &skepv1.NodeVolume{Name: v.Name, Driver: v.Driver, Labels: v.Labels, Fixed: s.fixed(v.Name), Bytes: -1}
		if described.Id, err = s.VolumeID(ctx, v.Name); err != nil && model.KindOf(err) != model.NotFound {
			return nil, 0, err
		}
		if described.GetId() != "" {
			if size, err := walkSize(ctx, s.data(v.Name)+"/", allocated); err == nil {
				described.Bytes = size
			}
		}
		list = append(list, described)
	}
	var st unix.Statfs_t
	err = errors.Join(ctx.Err(), unix.Statfs(s.cfg.Dir, &st))
	return list, st.Bavail * uint64(st.Bsize), err
}

// fixed returns why a volume's directory cannot be renamed with its data, or "" if it can.
func (s *Store) fixed(name string) string {
	if v := s.get(name); v == nil || v.external() {
		return "its data is not on the node's disk"
	}
	for _, path := range []string{s.dir(name), s.data(name)} {
		if target, err := os.Readlink(path); err == nil {
			return path + " is a link to " + target
		}
	}
	if on, _ := s.mounted(); len(on[name]) > 0 { // a failure shows in the next step
		return "a file system is mounted at " + on[name][0]
	}
	return ""
}

// VolumeDir implements runtime.VolumeFiles.
func (s *Store) VolumeDir(ctx context.Context, name, id string) (string, error) {
	found, err := s.VolumeID(ctx, name)
	if model.KindOf(err) == model.NotFound || err == nil && (found == "" || id != "" && found != id) {
		return "", model.Errorf(model.Precondition, "volume %s was deleted or replaced on its node", name)
	}
	return s.cfg.Dir, err
}

// Scratch implements runtime.VolumeFiles.
func (s *Store) Scratch() (string, error) {
	dir := filepath.Join(s.cfg.Dir, scratchDir)
	if err := s.makeHidden(dir); err != nil {
		return "", err
	}
	return os.MkdirTemp(dir, "")
}

// allocated returns the disk space that a file uses.
func allocated(info fs.FileInfo) int64 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return info.Size()
}
