package images

import (
	"context"
	"fmt"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// LayerUsage implements runtime.ImageCleaner, without the files of build contexts. It measures all blobs and snapshots
// instead of adding up images, because the builder has a second snapshot of each layer that it has built.
func (s *Store) LayerUsage(ctx context.Context) (u runtime.LayerUsage, _ error) {
	ctx = s.ns(ctx)
	cached, err := s.onlyCached(ctx)
	if err != nil {
		return u, err
	}
	add := func(id string, size int64) {
		if cached[id] {
			u.BuildCache += size
		} else {
			u.Images += size
		}
	}
	sn := s.cfg.Client.SnapshotService(s.cfg.Snapshotter)
	err = sn.Walk(ctx, func(ctx context.Context, info snapshots.Info) error {
		if info.Kind == snapshots.KindCommitted || cached[snapshotID+info.Name] { // the others belong to containers
			usage, _ := sn.Usage(ctx, info.Name) // zero if it was removed meanwhile
			add(snapshotID+info.Name, usage.Size)
		}
		return nil
	})
	if err == nil || errdefs.IsNotFound(err) { // there has never been a snapshot
		err = s.cfg.Client.ContentStore().Walk(ctx, func(blob content.Info) error { add(blob.Digest.String(), blob.Size); return nil })
	}
	if err != nil {
		return u, fmt.Errorf("measure layers: %w", err)
	}
	return u, nil
}

// snapshotID begins the IDs of snapshots. An uncompressed first layer has the same digest as a blob and as a snapshot.
const snapshotID = "snapshot "

// onlyCached returns the IDs of the blobs and snapshots that the builder's leases keep, and that no image has.
func (s *Store) onlyCached(ctx context.Context) (map[string]bool, error) {
	store, cached := s.cfg.Client.LeasesService(), map[string]bool{}
	held, err := store.List(ctx, fmt.Sprintf("labels.%q", builderLabel))
	if err != nil {
		return nil, fmt.Errorf("list the builder's leases: %w", err)
	}
	for _, l := range held {
		resources, _ := store.ListResources(ctx, l) // none if it has ended meanwhile
		for _, r := range resources {
			if r.Type == "snapshots/"+s.cfg.Snapshotter {
				r.ID = snapshotID + r.ID
			}
			cached[r.ID] = true
		}
	}
	all, err := s.all(ctx)
	for layer := range layerHolders(all) {
		delete(cached, snapshotID+layer.String())
	}
	for blob := range blobHolders(all) {
		delete(cached, blob.String())
	}
	return cached, err
}

// Idle is the space that removing the images without a container would free, in bytes. Each kind counts what it frees
// after those before it.
type Idle struct {
	// Pulled and Local are what CleanImages removes. AutoPrune removes Pulled in any mode.
	Pulled, Local int64
	// Kept is the rest of the images to which the swarm does not refer.
	Kept int64
	// Referenced is for the revisions of services, and for services that have no container here.
	Referenced int64
}

// Idle measures the images without a container. It fails if the swarm cannot be asked.
func (s *Store) Idle(ctx context.Context) (idle Idle, _ error) {
	ctx = s.ns(ctx)
	all, err := s.all(ctx)
	if err != nil {
		return idle, err
	}
	left := s.withoutContainer(all)
	unneeded, err := s.unreferenced(ctx, left)
	if err != nil {
		return idle, err
	}
	release := s.releaser(all)
	take := func(matches func(*namedImage) bool) (bytes int64) {
		left = slices.DeleteFunc(left, func(n *namedImage) bool {
			taken := matches(n)
			if taken {
				bytes += int64(release(ctx, n))
			}
			return taken
		})
		return bytes
	}
	isUnneeded := func(n *namedImage) bool { return slices.Contains(unneeded, n) }
	idle.Pulled = take(func(n *namedImage) bool { return isUnneeded(n) && s.onlyPulled(ctx, n) })
	idle.Local = take(func(n *namedImage) bool { return isUnneeded(n) && s.isCleanable(ctx, n, runtime.CleanOptions{}) })
	idle.Kept = take(isUnneeded)
	idle.Referenced = take(func(*namedImage) bool { return true })
	return idle, nil
}

// releaser returns a function that subtracts an image from all, and returns the size of what no remaining image has.
func (s *Store) releaser(all map[string]*namedImage) func(context.Context, *namedImage) uint64 {
	layers, blobs := layerHolders(all), blobHolders(all)
	return func(ctx context.Context, n *namedImage) uint64 {
		return s.releaseLayers(ctx, layers, n) + s.releaseBlobs(ctx, blobs, n)
	}
}

// blobHolders counts the images that have each compressed layer.
func blobHolders(all map[string]*namedImage) map[digest.Digest]int {
	holders := map[digest.Digest]int{}
	for _, n := range all {
		for _, layer := range n.manifest.Layers {
			holders[layer.Digest]++
		}
	}
	return holders
}

// releaseBlobs is releaseLayers for compressed layers.
func (s *Store) releaseBlobs(ctx context.Context, holders map[digest.Digest]int, n *namedImage) (size uint64) {
	for _, layer := range n.manifest.Layers {
		holders[layer.Digest]--
		if holders[layer.Digest] > 0 {
			continue
		}
		if info, err := s.cfg.Client.ContentStore().Info(ctx, layer.Digest); err == nil { // else not downloaded
			size += uint64(max(0, info.Size))
		}
	}
	return size
}
