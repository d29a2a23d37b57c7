package volumes

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	continuity "github.com/containerd/continuity/fs"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// originFile lies beside the data of an implicit volume. Moves and backups leave it behind, so it can be derived again
// from the image: they keep the sizes and times of files.
const originFile = "origin"

// origin says what an implicit volume had before any task wrote to it.
type origin struct {
	listing

	// VolumeID is that of the volume when the file was written. With another one, the file does not apply.
	VolumeID string
	// Image is the ID of the last image that has started on the volume.
	Image string
	// Replacing is set from when the files are given up until the volume has new ones.
	Replacing bool `json:",omitempty"`
}

// listing describes the files and links of a tree, without their contents, owners and modes.
type listing struct {
	// Digest covers their paths, and the sizes and modification times of the files.
	Digest string
	// Newest is the latest of those times, in seconds of Unix time.
	Newest int64
}

// originOf returns the origin of a volume, and false if it has none.
func (s *Store) originOf(name string) (o origin, _ bool) {
	data, err := os.ReadFile(filepath.Join(s.dir(name), originFile))
	isValid := err == nil && json.Unmarshal(data, &o) == nil && o.VolumeID == readID(s.dir(name))
	return o, isValid
}

func (s *Store) setOrigin(ctx context.Context, name string, o origin) (err error) {
	o.VolumeID, err = s.VolumeID(ctx, name)
	if err != nil {
		return err
	}
	data, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(s.dir(name), originFile), data, 0o600)
}

// list returns the listing of a directory. It calls visit, unless that is nil, with each regular file.
func list(ctx context.Context, dir string, visit func(*safepath.Entry) error) (l listing, _ error) {
	sum := sha256.New()
	err := safepath.Walk(ctx, dir, func(e *safepath.Entry) error {
		switch {
		case e.Is(unix.S_IFLNK):
			target, err := e.Readlink()
			_, _ = fmt.Fprintf(sum, "%q %q\n", e.Path, target) // a hash takes all
			return err
		case !e.Is(unix.S_IFREG):
			return nil
		}
		modified, _ := e.Stat.Mtim.Unix()
		l.Newest = max(l.Newest, modified)
		_, _ = fmt.Fprintf(sum, "%q %d %d\n", e.Path, e.Stat.Size, modified) // a hash takes all
		if visit == nil {
			return nil
		}
		return visit(e)
	})
	l.Digest = hex.EncodeToString(sum.Sum(nil))
	return l, err
}

// emptyListing returns the listing of a tree without files.
func emptyListing() listing {
	sum := sha256.Sum256(nil)
	return listing{Digest: hex.EncodeToString(sum[:])}
}

// listImage returns the listing of what a root file system has at a path.
func listImage(ctx context.Context, rootfs []ctdmount.Mount, path string) (listing, error) {
	l := emptyListing()
	if !inLayers(rootfs, path) {
		return l, nil
	}
	err := ctdmount.WithTempMount(ctx, rootfs, func(root string) error {
		dir, err := continuity.RootPath(root, path)
		if err == nil && isDir(dir) {
			l, err = list(ctx, dir, nil)
		}
		return err
	})
	return l, err
}

// predates reports whether a file was modified after all files of the listing.
func (l listing) predates(e *safepath.Entry) bool {
	modified, _ := e.Stat.Mtim.Unix()
	return modified > l.Newest
}

// isWritten reports whether a directory has files, and differs from the listing that it began with.
func isWritten(ctx context.Context, dir string, began listing) (bool, error) {
	now, err := list(ctx, dir, func(e *safepath.Entry) error {
		if began.predates(e) {
			return fs.ErrExist // the rest may be large
		}
		return nil
	})
	if errors.Is(err, fs.ErrExist) {
		return true, nil
	}
	return now.Digest != began.Digest && now.Digest != emptyListing().Digest, err
}
