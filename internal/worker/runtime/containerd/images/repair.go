package images

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/opencontainers/image-spec/identity"

	"github.com/skep-dev/skep/internal/platform/dataroot"
	files "github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
)

// containerd never unpacks a layer again that it has, and cannot remove one while a container or another layer is based on
// it. So a transfer checks the layers that it found unpacked, and repairs their files in place.

// How long a layer that was found intact is not checked again. A check reads the attributes of all its files.
const (
	recheckOnRequest = 10 * time.Second
	recheckForSwarm  = 24 * time.Hour
)

// comparedLabel of a layer's snapshot has the state of its files when they were last known to match the blob.
const comparedLabel = "skep.compared"

var errNotRepaired = errors.New("its unpacked files may be damaged, and were not repaired")

// repairLayers repairs those unpacked layers of an image that are older than its transfer, which began at a time, and were
// not checked within recheck. The caller holds a lease. It returns the failure of a repair that a user has requested.
// Other failures are only logged, because the image may be intact, and must then keep starting tasks.
func (s *Store) repairLayers(ctx context.Context, i *Image, began time.Time, recheck time.Duration) error {
	err := s.repairOldLayers(ctx, i, began, recheck)
	if errors.Is(err, errNotRepaired) && recheck == recheckOnRequest {
		return fmt.Errorf("%w; remove the cause, and pull or load the image again", err)
	}
	if err != nil && ctx.Err() == nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the unpacked layers of an image were not checked or repaired: pull or load it again",
			slog.String("image_id", i.ID), slog.Any("error", err))
	}
	return nil
}

func (s *Store) repairOldLayers(ctx context.Context, i *Image, began time.Time, recheck time.Duration) error {
	sn := s.cfg.Client.SnapshotService(s.cfg.Snapshotter)
	var dirs []string
	for n, chain := range identity.ChainIDs(slices.Clone(i.Config.RootFS.DiffIDs)) {
		key := chain.String()
		if time.Since(s.lastCheck(key)) < recheck {
			continue
		}
		info, err := sn.Stat(ctx, key)
		if err != nil {
			return err
		}
		if info.Created.After(began) && info.Created.Before(time.Now()) {
			continue
		}
		if dirs == nil {
			dirs, err = s.layerDirs(ctx, i)
			if err != nil {
				return err
			}
		}
		if err := s.repairLayer(ctx, i, n, dirs[n], info, recheck); err != nil {
			return fmt.Errorf("layer %d: %w", n+1, err)
		}
	}
	return nil
}

func (s *Store) lastCheck(key string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checked[key]
}

// layerDirs returns the directories of an image's layers, the lowest first.
func (s *Store) layerDirs(ctx context.Context, i *Image) (dirs []string, _ error) {
	err := s.withScratch(ctx, i.Chain, func(mounts []mount.Mount) error {
		dirs = files.Layers(mounts)[1:]
		slices.Reverse(dirs)
		if len(dirs) != len(i.manifest.Layers) {
			return fmt.Errorf("it has %d layers, of which %d are unpacked", len(i.manifest.Layers), len(dirs))
		}
		return nil
	})
	return dirs, err
}

// withScratch calls f with the mounts of a temporary snapshot.
func (s *Store) withScratch(ctx context.Context, parent string, f func([]mount.Mount) error) error {
	sn, key := s.cfg.Client.SnapshotService(s.cfg.Snapshotter), "skep-repair-"+rand.Text()
	mounts, err := sn.Prepare(ctx, key, parent)
	if err != nil {
		return err
	}
	return errors.Join(f(mounts), sn.Remove(context.WithoutCancel(ctx), key))
}

// repairLayer compares layer n of an image with its blob if files in its directory are missing, have shrunk or have
// changed since it was unpacked, and replaces those that differ.
func (s *Store) repairLayer(ctx context.Context, i *Image, n int, dir string, info snapshots.Info, recheck time.Duration) error {
	select { // replicas that start together check it once
	case s.repairing <- struct{}{}:
		defer func() { <-s.repairing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if time.Since(s.lastCheck(info.Name)) < recheck {
		return nil
	}
	sn := s.cfg.Client.SnapshotService(s.cfg.Snapshotter)
	unpacked, err := sn.Usage(ctx, info.Name)
	if err != nil {
		return err
	}
	state, err := readTreeState(ctx, dir)
	if err != nil {
		return err
	}
	isSuspect := state.bytes < unpacked.Size || state.inodes < unpacked.Inodes || state.changed > info.Created.UnixNano()
	if isSuspect && state.String() != info.Labels[comparedLabel] { // compression, and moved data roots, cause false suspects
		if err := s.restoreLayer(ctx, i, n, dir, info.Parent); err != nil {
			return fmt.Errorf("%w: %w", errNotRepaired, err)
		}
		state, err = readTreeState(ctx, dir)
		if err != nil {
			return err
		}
		info.Labels = map[string]string{comparedLabel: state.String()}
		if _, err := sn.Update(ctx, info, "labels."+comparedLabel); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checked[info.Name] = time.Now()
	return nil
}

// restoreLayer unpacks layer n of an image again, on its parent, and moves the files that differ into its directory.
func (s *Store) restoreLayer(ctx context.Context, i *Image, n int, dir, parent string) error {
	return s.withScratch(ctx, parent, func(mounts []mount.Mount) error {
		diff, err := s.cfg.Client.DiffService().Apply(ctx, i.manifest.Layers[n], mounts)
		if err == nil && diff.Digest != i.Config.RootFS.DiffIDs[n] {
			err = errChanged
		}
		if err != nil {
			return errors.Join(err, s.checkLayers(ctx, i)) // which removes a damaged blob, so that it is fetched again
		}
		restored, err := restoreTree(ctx, files.Layers(mounts)[0], dir)
		if restored == 0 {
			return err
		}
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "damaged files of an image were restored: restart its containers",
			slog.String("image_id", i.ID), slog.Int("layer", n+1), slog.Int("files", restored))
		return errors.Join(err, dataroot.Sync(dir))
	})
}
