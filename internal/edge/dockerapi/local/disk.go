package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// This file measures and frees the node's disk for `skep disk`.

func (a *API) describeDisk(w http.ResponseWriter, r *http.Request) error {
	return a.respondWithDisk(w, r, client.NodeDisk{})
}

func (a *API) pruneDisk(w http.ResponseWriter, r *http.Request) error {
	var disk client.NodeDisk
	// Removing something is a write too.
	dataroot.ReleaseReserve(a.cfg.DataRoot)
	// The cache goes first, as it holds on to the layers of images. They are removed even if the builder cannot start.
	before, _ := a.layerUsage(r) // respondWithDisk reports the error
	cacheErr := a.pruneBuildCache(r)
	after, _ := a.layerUsage(r)
	disk.Freed = max(0, before.BuildCache-after.BuildCache)
	if cleaner, ok := a.cfg.Engine.(runtime.ImageCleaner); ok {
		count, bytes, err := cleaner.CleanImages(r.Context(), runtime.CleanOptions{})
		if err != nil {
			return err
		}
		disk.RemovedImages, disk.Freed = count, disk.Freed+int64(bytes)
	}
	if cacheErr != nil {
		return fmt.Errorf("unneeded images were removed, but not the build cache: %w", cacheErr)
	}
	return a.respondWithDisk(w, r, disk)
}

func (a *API) removeDamaged(w http.ResponseWriter, r *http.Request) error {
	containers, err := a.engine.List(r.Context())
	if err != nil {
		return err
	}
	if err := checkDamagedUnused(a.cfg.DataRoot, containers); err != nil {
		return err
	}
	disk := client.NodeDisk{Freed: dataroot.DamagedSize(r.Context(), a.cfg.DataRoot)}
	if err := dataroot.RemoveDamaged(a.cfg.DataRoot); err != nil {
		return err
	}
	return a.respondWithDisk(w, r, disk)
}

// checkDamagedUnused fails if a container may run on a file system that was set aside.
func checkDamagedUnused(dataRoot string, containers []*container.InspectResponse) error {
	setAside := dataroot.FileSystemsSetAside(dataRoot)
	var users []string
	for _, c := range containers {
		started, _ := time.Parse(time.RFC3339Nano, c.State.StartedAt) // an unknown time counts as early
		if c.State.Running && !c.State.Restarting && started.Before(setAside) {
			users = append(users, strings.TrimPrefix(c.Name, "/"))
		}
	}
	if len(users) == 0 {
		return nil
	}
	return model.Errorf(model.Conflict, "containers that have run since before the repair may still use the damaged files: %s; "+
		"copy what you need from them, stop them, and try again", strings.Join(users, ", "))
}

// pruneBuildCache removes what no running build uses.
func (a *API) pruneBuildCache(r *http.Request) error {
	req, err := http.NewRequestWithContext(r.Context(), http.MethodPost, "/build/prune?all=1", http.NoBody)
	if err != nil {
		return err
	}
	var failure error
	prune := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { failure = a.pruneBuilds(w, r) })
	resp, err := httpapi.InProcess(prune, r).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // in memory
	if failure != nil {
		return failure
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("the builder responds with status %d", resp.StatusCode)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}

// layerUsage measures the images and the build cache.
func (a *API) layerUsage(r *http.Request) (runtime.LayerUsage, error) {
	if cleaner, ok := a.cfg.Engine.(runtime.ImageCleaner); ok {
		return cleaner.LayerUsage(r.Context())
	}
	images, err := a.imageUsage(r)
	if err != nil {
		return runtime.LayerUsage{}, err
	}
	return runtime.LayerUsage{Images: images.TotalSize}, nil
}

// measureFiles returns the space that is allocated for the volumes, and for the files that have no column of their own.
func (a *API) measureFiles(ctx context.Context) (volumes, other int64, _ error) {
	all, err := a.engine.ListVolumes(ctx)
	if err != nil {
		return 0, 0, err
	}
	counted := []string{
		"containerd/root/io.containerd.content.v1.content/blobs", "containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots",
		"buildkit/contexts", "containers",
	}
	ofVolumes := dataroot.NewSizer(filepath.Join(a.cfg.DataRoot, "volumes")) // which may be a separate disk
	for _, v := range all {
		volumes, counted = volumes+ofVolumes.Size(ctx, v.Name), append(counted, filepath.Join("volumes", v.Name))
	}
	return volumes, dataroot.NewSizer(a.cfg.DataRoot).Size(ctx, ".", counted...), ctx.Err()
}

// respondWithDisk adds the current usage to disk, and sends that.
func (a *API) respondWithDisk(w http.ResponseWriter, r *http.Request, disk client.NodeDisk) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(a.cfg.DataRoot, &fs); err != nil {
		return fmt.Errorf("measure %s: %w", a.cfg.DataRoot, err)
	}
	disk.Size, disk.Free = int64(fs.Blocks)*fs.Bsize, int64(fs.Bavail)*fs.Bsize
	disk.VolumeDiskSize, disk.VolumeDiskFree = separateDisk(filepath.Join(a.cfg.DataRoot, "volumes"), a.cfg.DataRoot)
	layers, err := a.layerUsage(r)
	if err != nil {
		return err
	}
	disk.Images, disk.BuildCache, disk.Reclaimable = layers.Images, layers.BuildCache, layers.BuildCache
	disk.Volumes, disk.Other, err = a.measureFiles(r.Context())
	if err != nil {
		return err
	}
	disk.Damaged = dataroot.DamagedSize(r.Context(), a.cfg.DataRoot)
	disk.Containers, err = a.containerBytes(r)
	if err != nil {
		return err
	}
	if cleaner, ok := a.cfg.Engine.(runtime.ImageCleaner); ok {
		_, bytes, _ := cleaner.CleanImages(r.Context(), runtime.CleanOptions{DryRun: true}) // after an error, a prune would remove none
		disk.Reclaimable += int64(bytes)
	}
	return httpapi.WriteJSON(w, http.StatusOK, []client.NodeDisk{disk})
}

// separateDisk returns the size and the free space of the file system of dir, or zeros if that is the one of dataRoot.
func separateDisk(dir, dataRoot string) (size, free int64) {
	var own, root unix.Stat_t
	var fs unix.Statfs_t
	if errors.Join(unix.Stat(dir, &own), unix.Stat(dataRoot, &root), unix.Statfs(dir, &fs)) != nil || own.Dev == root.Dev {
		return 0, 0
	}
	return int64(fs.Blocks) * fs.Bsize, int64(fs.Bavail) * fs.Bsize
}

// containerBytes returns the size of what containers have written to their own file systems and logs.
func (a *API) containerBytes(r *http.Request) (int64, error) {
	usage, err := a.containerUsage(r)
	if err != nil {
		return 0, err
	}
	all, err := a.engine.List(r.Context())
	for _, c := range all {
		if c.LogPath == "" {
			continue
		}
		files, _ := filepath.Glob(c.LogPath + "*") // with the rotated ones
		for _, file := range files {
			if info, err := os.Stat(file); err == nil {
				usage.TotalSize += info.Size()
			}
		}
	}
	return usage.TotalSize, err
}
