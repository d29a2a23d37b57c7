package kernel

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/nsthread"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// Pinned reports whether a namespace is mounted at path.
func Pinned(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && st.Type == unix.NSFS_MAGIC
}

// MakeNamespace pins a new network namespace at path with its loopback up, unless it is there.
func MakeNamespace(path string) error { return MakeSandbox(path, userns.Mapping{}, "") }

// MakeSandbox is like MakeNamespace. Unless owner is zero, a new user namespace with that mapping owns the namespace.
// helper is as for userns.NewNetwork.
func MakeSandbox(path string, owner userns.Mapping, helper string) error {
	if Pinned(path) {
		return nil
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDONLY, 0o444)
	if err != nil {
		return fmt.Errorf("make network namespace: %w", err)
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("make network namespace: %w", err)
	}
	if err := unshareTo(path, owner, helper); err != nil {
		return errors.Join(fmt.Errorf("make network namespace: %w", err), os.Remove(path))
	}
	h, err := HandleAt(path)
	if err != nil {
		return err
	}
	defer h.Close()
	lo, err := h.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find loopback: %w", err)
	}
	return h.LinkSetUp(lo)
}

// RemoveNamespace unmounts and removes a namespace created by MakeNamespace. A missing one is not an error.
func RemoveNamespace(path string) error {
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.ENOENT) && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("remove network namespace: %w", err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove network namespace: %w", err)
	}
	return nil
}

// unshareTo makes a namespace and mounts it at path.
func unshareTo(path string, owner userns.Mapping, helper string) error {
	if !owner.IsZero() {
		return userns.NewNetwork(owner, helper, path)
	}
	return nsthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return unix.Mount(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid()), path, "", unix.MS_BIND, "")
	})
}

// Within runs f in a namespace.
func Within(ns netns.NsHandle, f func() error) error {
	return nsthread.Run(func() error {
		if err := netns.Set(ns); err != nil {
			return fmt.Errorf("enter network namespace: %w", err)
		}
		return f()
	})
}

// WithinPath runs f in the namespace pinned at path.
func WithinPath(path string, f func(ns netns.NsHandle) error) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return fmt.Errorf("open network namespace: %w", err)
	}
	defer ns.Close() //nolint:errcheck // a read-only descriptor
	return Within(ns, func() error { return f(ns) })
}

// TryWithin runs f in a temporary namespace. An existing one at path is removed first: it was left by a process that
// exited midway, and may contain what f is about to create.
func TryWithin(path string, f func(ns netns.NsHandle) error) error {
	if err := errors.Join(RemoveNamespace(path), MakeNamespace(path)); err != nil {
		return err
	}
	return errors.Join(WithinPath(path, f), RemoveNamespace(path))
}

// HandleAt opens a handle in the namespace pinned at path, which callers close.
func HandleAt(path string) (*netlink.Handle, error) {
	s, err := OpenAt(path)
	if err != nil {
		return nil, err
	}
	_ = s.NS.Close() // the handle has its own
	return s.Handle, nil
}

// Space is an open network namespace.
type Space struct {
	NS     netns.NsHandle
	Handle *netlink.Handle
}

// OpenAt opens the namespace pinned at path, which callers close.
func OpenAt(path string) (*Space, error) {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace %s: %w", filepath.Base(path), err)
	}
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("enter network namespace %s: %w", filepath.Base(path), err), ns.Close())
	}
	return &Space{NS: ns, Handle: h}, nil
}

// Close closes both; the namespace stays.
func (s *Space) Close() {
	s.Handle.Close()
	_ = s.NS.Close() // a read-only descriptor
}

// dumpTries limits the attempts at a netlink dump that is interrupted by concurrent changes.
const dumpTries = 20

// Dump runs a netlink dump and retries it if it is interrupted: other programs change the host's namespace, and the
// kernel updates addresses on its own.
func Dump[T any](list func() ([]T, error)) (out []T, err error) {
	err = RetryDump(func() (err error) { out, err = list(); return err })
	return out, err
}

// RetryDump retries list while its dump is interrupted by concurrent changes.
func RetryDump(list func() error) (err error) {
	for range dumpTries {
		err = list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return err
}
