package dataroot

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/process"
)

// removingDir holds the damaged files that are being removed. Removing the content of a directory in place would
// change its time, which looks like another repair.
const removingDir = "removing.damaged"

// Kind is a kind of file that is set aside if it is damaged.
type Kind struct {
	// Name is one lowercase word that never changes. What describes the file, as in "the raft log".
	Name, What string

	pattern string
	// kept is set if a recovery or an audit may need the file, so that RemoveDamaged keeps it.
	kept bool
}

func kinds() []Kind {
	return []Kind{
		{"raft", "the raft log", "swarm/raft/lost", true},
		{"snapshot", "a raft snapshot", "swarm/raft/snap-*/*.broken", true},
		{"audit", "a file of the audit log", "audit/*.unreadable", true},
		{"addresses", "the file with its swarm addresses", "swarm/*.damaged*", false},
		{"tasks", "the task database", "swarm/worker/*.damaged*", false},
		{"containers", "the container database", "containers.db.damaged*", false},
		{"containerd", "containerd's database with all images and file systems of containers", "containerd/root.damaged*", false},
		{"filesystems", "the file system of a container or layer", "containerd/snapshots.damaged", false},
		{"network", "a state file of its networks", "network/*.damaged*", false},
	}
}

// paths returns the files of a kind that are set aside, relative to the data root.
func (k Kind) paths(root string) []string {
	found, _ := fs.Glob(os.DirFS(root), k.pattern) // its only error is a bad pattern
	return found
}

// Repair says that a damaged file was set aside.
type Repair struct {
	Kind
	// Path is where the file is now.
	Path string
	Time time.Time
}

// Repairs returns the newest repair of each kind whose damaged file still exists.
func Repairs(root string) (list []Repair) {
	for _, k := range kinds() {
		newest := Repair{Kind: k}
		for _, rel := range k.paths(root) {
			var st unix.Stat_t
			path := filepath.Join(root, rel)
			if unix.Lstat(path, &st) != nil {
				continue
			}
			if renamed := time.Unix(st.Ctim.Unix()); renamed.After(newest.Time) {
				newest.Path, newest.Time = path, renamed
			}
		}
		if newest.Path != "" {
			list = append(list, newest)
		}
	}
	return list
}

// FileSystemsSetAside returns when file systems of containers were last set aside, or zero if none are left. A container
// that has run since before may still use them.
func FileSystemsSetAside(root string) (last time.Time) {
	for _, r := range Repairs(root) {
		if strings.HasPrefix(r.pattern, "containerd/") && r.Time.After(last) {
			last = r.Time
		}
	}
	return last
}

func removable(root string) (paths []string) {
	for _, k := range kinds() {
		if !k.kept {
			paths = append(paths, k.paths(root)...)
		}
	}
	return paths
}

// DamagedSize returns the bytes that RemoveDamaged would free.
func DamagedSize(ctx context.Context, root string) (bytes int64) {
	sizer := NewSizer(root)
	for _, rel := range append(removable(root), removingDir) {
		bytes += sizer.Size(ctx, rel)
	}
	return bytes
}

// RemoveDamaged removes the damaged files that were set aside, except for those of the raft log and the audit log.
func RemoveDamaged(root string) error {
	removing := filepath.Join(root, removingDir)
	errs := []error{process.RemoveTree(removing)} // of an interrupted call
	for _, rel := range removable(root) {
		path := filepath.Join(root, rel)
		if os.Rename(path, removing) == nil { // it fails across file systems
			path = removing
		}
		errs = append(errs, process.RemoveTree(path))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove damaged files: %w", err)
	}
	return nil
}
