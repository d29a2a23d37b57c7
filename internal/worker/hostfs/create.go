package hostfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

// Existing returns, for each of some clean absolute paths, that path if it exists, or else its nearest parent that does.
func Existing(ctx context.Context, paths []string) (map[string]string, error) {
	return interruptibly(ctx, func() (map[string]string, error) {
		found := map[string]string{}
		for _, path := range paths {
			found[path] = nearest(path)
		}
		return found, nil
	})
}

func nearest(path string) string {
	for path != filepath.Dir(path) && missing(path) {
		path = filepath.Dir(path)
	}
	return path
}

// resolve follows the symbolic links in the part of a path that exists.
func resolve(path string) string {
	parent := nearest(path)
	resolved, err := filepath.EvalSymlinks(parent)
	if err != nil {
		return path
	}
	return filepath.Join(resolved, strings.TrimPrefix(path, parent))
}

// Create creates a directory and its parents. It refuses a path that is not hostpath.Creatable, and one that symbolic
// links lead to a system directory, or out of within unless that is "".
func Create(ctx context.Context, dir, within string) error {
	_, err := interruptibly(ctx, func() (none struct{}, _ error) { return none, create(dir, within, hostpath.SystemDirs()) })
	if err != nil {
		return fmt.Errorf("create directory %s: %w", dir, err)
	}
	return nil
}

func create(dir, within string, systemDirs []string) error {
	parent := nearest(dir)
	root, err := os.OpenRoot(parent)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // nothing is buffered
	opened, err := pathOf(root)
	if err != nil {
		return err
	}
	rest := filepath.Join(".", strings.TrimPrefix(dir, parent))
	target := filepath.Join(opened, rest)
	inSystem := slices.ContainsFunc(systemDirs, func(system string) bool { return hostpath.Within(resolve(system), target) })
	switch {
	case inSystem || !hostpath.Creatable(dir):
		return fmt.Errorf("%s is a system path, or named like a file: create it on the node, or mount a volume", target)
	case within != "" && !hostpath.Within(resolve(within), target):
		return fmt.Errorf("a symbolic link leads out of %s, to which an admission rule confines the mount", within)
	}
	first, _, _ := strings.Cut(rest, "/")
	if to, err := root.Readlink(first); err == nil { // MkdirAll would follow it
		return fmt.Errorf("%s is a symbolic link to %s, which does not exist", filepath.Join(parent, first), to)
	}
	if err := root.MkdirAll(rest, 0o755); err != nil {
		return err
	}
	// The directory must survive a power loss, since it is not created again.
	for ; rest != "." && err == nil; rest = filepath.Dir(rest) {
		err = syncDir(root, filepath.Dir(rest))
	}
	return err
}

// pathOf returns the path of an open directory. Unlike the result of resolve, a task cannot change it by replacing a link.
func pathOf(root *os.Root) (string, error) {
	f, err := root.Open(".")
	if err != nil {
		return "", err
	}
	path, err := os.Readlink("/proc/self/fd/" + strconv.FormatUint(uint64(f.Fd()), 10))
	return path, errors.Join(err, f.Close())
}

func syncDir(root *os.Root, name string) error {
	f, err := root.Open(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
