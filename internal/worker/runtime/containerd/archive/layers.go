package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// Layers returns the directories that make up a root file system, topmost first. In a
// container's, the topmost holds what the container has written.
func Layers(mounts []mount.Mount) []string {
	var dirs []string
	for _, m := range mounts {
		if m.Type == "bind" || m.Type == "rbind" {
			dirs = append(dirs, m.Source)
		}
		for _, o := range m.Options {
			if v, ok := strings.CutPrefix(o, "upperdir="); ok {
				dirs = append([]string{v}, dirs...)
			}
			if v, ok := strings.CutPrefix(o, "lowerdir="); ok {
				dirs = append(dirs, strings.Split(v, ":")...)
			}
		}
	}
	return dirs
}

// maxSymlinks bounds how many links a path may lead over, as the kernel does.
const maxSymlinks = 40

// Below returns the layers of what a root file system has at a path: directories, or one file. Links lead to other
// places in the root file system, never out of it.
func Below(layers []string, rel string) ([]string, error) {
	for range maxSymlinks {
		found, link, err := below(layers, rel)
		if link == "" {
			return found, err
		}
		if !filepath.IsLocal(link) {
			return nil, fmt.Errorf("%s is a symbolic link that points outside of it", rel)
		}
		rel = link
	}
	return nil, fmt.Errorf("too many symbolic links in %s", rel)
}

// below is Below until the first link, for which it returns where that leads.
func below(layers []string, rel string) (found []string, link string, err error) {
	for _, dir := range layers {
		at, last, link, err := inLayer(dir, rel)
		switch {
		case err != nil:
			return nil, "", err
		case link != "" && len(found) == 0:
			return nil, link, nil
		case link != "", len(found) > 0 && at != "" && !isDir(at): // hidden by the directory above
			return found, "", nil
		case at != "":
			found = append(found, at)
		}
		if last {
			break
		}
	}
	if len(found) == 0 {
		return nil, "", fs.ErrNotExist
	}
	return found, "", nil
}

// inLayer returns where a layer has something at a path, "" if it has not, or where a link on the way leads. last is
// set if the layers below do not count there.
func inLayer(dir, rel string) (at string, last bool, link string, err error) {
	names := strings.Split(rel, "/")
	for i := range names {
		here := filepath.Join(names[:i+1]...)
		at = filepath.Join(dir, here)
		info, err := os.Lstat(at)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return "", last, "", nil
		case err != nil:
			return "", true, "", err
		case isWhiteout(at):
			return "", true, "", nil
		case info.Mode()&fs.ModeSymlink != 0:
			target, err := os.Readlink(at)
			if err == nil && !filepath.IsAbs(target) {
				target = filepath.Join(filepath.Dir(here), target)
			}
			rest := filepath.Join(names[i+1:]...)
			return "", true, filepath.Join(strings.TrimLeft(target, "/"), rest, "."), err
		case !info.IsDir():
			if i < len(names)-1 {
				return "", true, "", nil
			}
			return at, true, "", nil
		}
		last = last || isOpaque(at)
	}
	return at, last, "", nil
}

func isDir(p string) bool {
	info, err := os.Lstat(p)
	return err == nil && info.IsDir()
}

// isOpaque reports whether a directory of a layer hides what the layers below have in it.
func isOpaque(p string) bool {
	value := make([]byte, 1)
	n, err := unix.Lgetxattr(p, "trusted.overlay.opaque", value)
	return err == nil && n == 1 && value[0] == 'y'
}

// Changes lists what the topmost of several layers adds, modifies and deletes, by path.
func Changes(ctx context.Context, layers []string) ([]container.FilesystemChange, error) {
	if len(layers) == 0 {
		return nil, model.Errorf(model.Internal, "the root file system has no layers")
	}
	top, lower := layers[0], layers[1:]
	out := []container.FilesystemChange{}
	err := safepath.Walk(ctx, top, func(e *safepath.Entry) error {
		kind := container.ChangeAdd
		switch {
		case e.Path == ".":
			return nil
		case e.Is(unix.S_IFCHR) && e.Stat.Rdev == 0:
			kind = container.ChangeDelete
		case hasPath(lower, e.Path):
			kind = container.ChangeModify
		}
		out = append(out, container.FilesystemChange{Kind: kind, Path: "/" + e.Path})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("compare container with image: %w", err)
	}
	slices.SortFunc(out, func(a, b container.FilesystemChange) int { return strings.Compare(a.Path, b.Path) })
	return out, nil
}

// hasPath reports whether layers, laid over one another, show something at rel.
func hasPath(layers []string, rel string) bool {
	for _, dir := range layers {
		at, last, link, err := inLayer(dir, rel)
		if at != "" || link != "" && isLink(dir, rel) {
			return true
		} else if last || err != nil {
			break
		}
	}
	return false
}

// isLink reports whether a layer has a symbolic link at rel itself, and none on the way to it.
func isLink(dir, rel string) bool {
	parent := path.Dir(rel)
	if parent == "." {
		return true
	}
	at, _, _, _ := inLayer(dir, parent) // "" after an error
	return at != ""
}

// isWhiteout reports whether a layer marks p as deleted.
func isWhiteout(p string) bool {
	var st unix.Stat_t
	return unix.Lstat(p, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFCHR && st.Rdev == 0
}
