package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// FS locates the files of one container. Paths given to its methods are those that the
// container uses; a last symbolic link is followed if the path ends in a slash or a dot.
type FS struct {
	// Name is what the user calls the container; errors repeat it.
	Name string
	// Only is the directory of the volume Name, if that takes the place of a container. No other field counts then.
	Only string
	// Running is the root of a running container's first process, with all its mounts. When it
	// is nil the container does not run, must not be started during a call that writes, and the
	// other fields count.
	Running *os.File
	// UserNS is the mapping of the files below Running. Archives have the IDs that the container sees.
	UserNS userns.Mapping
	// Rootfs says how to mount the root file system. It is asked only if that is necessary.
	Rootfs func() ([]mount.Mount, error)
	// ReadOnly refuses writing to the root file system.
	ReadOnly bool
	// Volumes are the directories and files of the host that the container would have mounted.
	Volumes []Volume
	// Scratch is a directory below which the root file system is mounted during a call.
	Scratch string
}

// Volume is a directory or file of the host that a container sees at Target.
type Volume struct {
	Target, Source string
	ReadOnly       bool
	// Layers take the place of Source where several directories make up the files, topmost first.
	Layers []string
}

// OpenRunning opens the root of a running container's first process, for FS.Running.
func OpenRunning(pid int, id string) (*os.File, error) {
	root, err := os.Open(fmt.Sprintf("/proc/%d/root", pid))
	if err != nil {
		return nil, fmt.Errorf("open root of container: %w", err)
	}
	// Guard against PID reuse: the right process is in the container's cgroup.
	cgroup, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil || !strings.Contains(string(cgroup), id) {
		_ = root.Close() // another process's root
		return nil, model.Errorf(model.Conflict, "container %s is not running", id)
	}
	return root, nil
}

// Stat describes what is at a path.
func (c *FS) Stat(name string) (st *container.PathStat, err error) {
	err = c.visit(name, false, func(p containerPath) error {
		f, err := p.open(0)
		if err != nil {
			return c.pathError(err, name)
		}
		defer func() { _ = f.Close() }() // only looked at
		st, err = c.stat(name, f)
		return err
	})
	return st, err
}

// stat describes what f, at name, is. A path that ends in a slash or a dot means a directory.
func (c *FS) stat(name string, f *os.File) (*container.PathStat, error) {
	st, err := stat(name, f)
	if err != nil {
		return nil, c.pathError(err, name)
	}
	if !st.Mode.IsDir() && (strings.HasSuffix(name, "/") || path.Base(name) == ".") {
		return nil, model.Errorf(model.Invalid, "%s in %s %s: not a directory", name, c.kind(), c.Name)
	}
	return st, nil
}

// CopyFrom writes an archive of what is at a path to what begin returns, which is called once it
// is known that there is something to read.
func (c *FS) CopyFrom(ctx context.Context, name string, begin func(*container.PathStat) io.Writer) error {
	return c.visit(name, false, func(p containerPath) error {
		f, err := p.open(0)
		if err != nil {
			return c.pathError(err, name)
		}
		defer func() { _ = f.Close() }() // only read from
		st, err := c.stat(name, f)
		if err != nil {
			return err
		}
		return newPacker(ctx, begin(st), c.UserNS).archive(f, path.Base(name))
	})
}

// Options say how to unpack.
type Options struct {
	// KeepKind forbids replacing a directory with a non-directory, and vice versa.
	KeepKind bool
	// Owner owns all extracted files; nil keeps the owners in the archive.
	Owner *Owner
	// InheritOwner gives them the owner of the directory instead.
	InheritOwner bool
}

// Owner is a user and a group, by number.
type Owner struct{ UID, GID int }

// CopyTo unpacks an archive, compressed or not, into the directory at a path.
func (c *FS) CopyTo(ctx context.Context, name string, archive io.Reader, opts Options) error {
	return c.visit(name, true, func(p containerPath) error {
		p.follow = true
		f, err := p.open(0)
		if err != nil {
			return c.pathError(err, name)
		}
		defer func() { _ = f.Close() }() // only a handle
		var dir unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &dir); err != nil || dir.Mode&unix.S_IFMT != unix.S_IFDIR {
			return model.Errorf(model.Invalid, "extraction point is not a directory")
		}
		if opts.InheritOwner {
			opts.Owner = &Owner{UID: int(dir.Uid), GID: int(dir.Gid)}
		}
		u := unpacker{to: p, opts: opts, userNS: c.UserNS}
		if err := c.UserNS.AsRoot(func() error { return u.unpack(ctx, archive) }); errors.Is(err, unix.EROFS) {
			return c.pathError(err, name)
		} else if err != nil {
			return fmt.Errorf("copy into %s: %w", c.kind(), err)
		}
		return nil
	})
}

// Export writes an archive of the root file system without other mounts, whether the container
// runs or not.
func (c *FS) Export(ctx context.Context, w io.Writer) error {
	return c.mounted(false, func(root *os.File) error {
		return newPacker(ctx, w, userns.Mapping{}).archive(root, "")
	})
}

// visit calls f with the place that a path means.
func (c *FS) visit(name string, write bool, f func(containerPath) error) error {
	if strings.ContainsRune(name, 0) || name == "" {
		return model.Errorf(model.Invalid, "bad parameter: path cannot be empty")
	}
	clean := path.Clean("/" + name)
	p := containerPath{rel: "." + clean, follow: strings.HasSuffix(name, "/") || path.Base(name) == "." || clean == "/"}
	if c.Only != "" {
		return Volume{Source: c.Only}.visit(clean, p, f)
	}
	if c.Running != nil {
		p.root = c.Running
		return f(p)
	}
	if v, ok := c.volumeAt(clean); ok {
		if write && v.ReadOnly {
			return model.Errorf(model.Denied, "mounted volume is marked read-only")
		}
		if len(v.Layers) > 0 {
			return c.visitLayers(v, clean, p, f)
		}
		return v.visit(clean, p, f)
	}
	if write && c.ReadOnly {
		return model.Errorf(model.Denied, "container rootfs is marked read-only")
	}
	return c.mounted(write, func(root *os.File) error {
		p.root = root
		if write { // what is unpacked may belong into volumes
			if err := c.bindVolumes(root); err != nil {
				return err
			}
		}
		return f(p)
	})
}

// volumeAt returns the volume that a path is on, the innermost if it is on several.
func (c *FS) volumeAt(clean string) (found Volume, ok bool) {
	for _, v := range c.Volumes {
		if (clean == v.Target || strings.HasPrefix(clean, v.Target+"/")) && len(v.Target) > len(found.Target) {
			found, ok = v, true
		}
	}
	return found, ok
}

// visitLayers calls f with the place of a path on a volume that several directories make up.
func (c *FS) visitLayers(v Volume, clean string, p containerPath, f func(containerPath) error) error {
	whole := &FS{Scratch: c.Scratch, Rootfs: func() ([]mount.Mount, error) {
		return []mount.Mount{{Type: "overlay", Source: "overlay", Options: []string{"lowerdir=" + strings.Join(v.Layers, ":")}}}, nil
	}}
	return whole.mounted(false, func(root *os.File) error {
		p.root, p.rel, p.standaloneVolume = root, "."+strings.TrimPrefix(clean, v.Target), true
		return f(p)
	})
}

// visit calls f with the place of a path on the volume.
func (v Volume) visit(clean string, p containerPath, f func(containerPath) error) error {
	source, rel := v.Source, "."+strings.TrimPrefix(clean, v.Target)
	if info, err := os.Stat(source); err == nil && !info.IsDir() {
		source, rel = filepath.Dir(source), filepath.Base(source)
	}
	root, err := os.Open(source)
	if err != nil {
		return fmt.Errorf("open mount %s: %w", v.Target, err)
	}
	defer func() { _ = root.Close() }() // only a handle
	p.root, p.rel, p.standaloneVolume = root, rel, true
	return f(p)
}

// pathError translates a path error into Docker's message.
func (c *FS) pathError(err error, name string) error {
	switch {
	case c.Only != "" && errors.Is(err, unix.EXDEV):
		return model.Errorf(model.Invalid, "a symbolic link leads %s out of volume %s: name the file that it points to", name, c.Name)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP), errors.Is(err, unix.EXDEV):
		return model.Errorf(model.NotFound, "Could not find the file %s in %s %s", name, c.kind(), c.Name)
	case errors.Is(err, unix.EROFS):
		return model.Wrap(model.Denied, err, "mounted volume or rootfs is marked read-only")
	}
	return fmt.Errorf("find %s in %s: %w", name, c.kind(), err)
}

// kind says what has the files.
func (c *FS) kind() string {
	if c.Only != "" {
		return "volume"
	}
	return "container"
}
