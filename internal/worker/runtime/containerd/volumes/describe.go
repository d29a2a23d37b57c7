package volumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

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
		described.Id, err = s.VolumeID(ctx, v.Name)
		if err != nil && model.KindOf(err) != model.NotFound {
			return nil, 0, err
		}
		if described.GetId() != "" {
			s.measure(ctx, described)
		}
		list = append(list, described)
	}
	free, err = freeBytes(s.cfg.Dir)
	return list, free, errors.Join(ctx.Err(), err)
}

// measure fills in what can be told from the files and the disk of a volume.
func (s *Store) measure(ctx context.Context, v *skepv1.NodeVolume) {
	var newest time.Time
	size, err := walkSize(ctx, s.data(v.GetName())+"/", func(st *unix.Stat_t) int64 {
		if modified := time.Unix(st.Mtim.Unix()); modified.After(newest) {
			newest = modified
		}
		return allocated(st)
	}, s.stashes(v.GetName()))
	if err == nil {
		v.Bytes = size
		if !newest.IsZero() {
			v.WrittenAt = timestamppb.New(newest)
		}
	}
	v.OwnDisk = v.GetFixed() != "" && s.ownDisk(v.GetName())
	if v.GetOwnDisk() {
		v.FreeBytes, _ = freeBytes(s.data(v.GetName())) // none after an error
	}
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
func allocated(st *unix.Stat_t) int64 { return st.Blocks * 512 }
