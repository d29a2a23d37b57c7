package userns

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/containerd/containerd/v2/pkg/sys"
	"golang.org/x/sys/unix"
)

var errLimit = errors.New("create user namespace: the limit is reached: raise the sysctl user.max_user_namespaces")

// NewNetwork creates a user namespace and a network namespace that it owns, and mounts the latter at the existing file
// path. A container can mount sysfs and use its network capabilities only if its user namespace is the owner.
//
// Creating a user namespace copies the page tables of the calling process, which for the daemon costs a third of a
// container's start. If helper is the path of skep-init, that small program does it instead.
func NewNetwork(m Mapping, helper, path string) error {
	if helper == "" {
		return m.unshare(unix.CLONE_NEWNET, func(pid int) error {
			return unix.Mount(fmt.Sprintf("/proc/%d/ns/net", pid), path, "", unix.MS_BIND, "")
		})
	}
	cmd := &exec.Cmd{
		Path: helper, Args: []string{"skep-sandbox", fmt.Sprint(m.UID), fmt.Sprint(m.GID), fmt.Sprint(m.Size), path},
		Env: []string{"GOMAXPROCS=1"},
	}
	out, err := cmd.CombinedOutput()
	switch text := strings.TrimSpace(string(out)); {
	case err == nil:
		return nil
	case text == unix.ENOSPC.Error():
		return errLimit
	default:
		return fmt.Errorf("create user namespace: %s: %w", text, err)
	}
}

// New creates a user namespace. The caller closes the file.
func New(m Mapping) (ns *os.File, err error) {
	err = m.unshare(0, func(pid int) (err error) {
		ns, err = os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
		return err
	})
	if err != nil && ns != nil {
		return nil, errors.Join(err, ns.Close())
	}
	return ns, err
}

// unshare calls f with a stopped process in a new user namespace and in the new namespaces that flags name.
func (m Mapping) unshare(flags uintptr, f func(pid int) error) error {
	err := sys.UnshareAfterEnterUserns(fmt.Sprintf("0:%d:%d", m.UID, m.Size), fmt.Sprintf("0:%d:%d", m.GID, m.Size), flags, f)
	if errors.Is(err, unix.ENOSPC) {
		return errLimit
	}
	if err != nil {
		return fmt.Errorf("create user namespace: %w", err)
	}
	return nil
}

// Owner opens the user namespace that owns the network namespace at path, which NewNetwork must have created for m. The
// caller closes the file.
func Owner(m Mapping, path string) (*os.File, error) {
	network, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open network namespace: %w", err)
	}
	defer network.Close() //nolint:errcheck // a handle
	fd, err := unix.IoctlRetInt(int(network.Fd()), unix.NS_GET_USERNS)
	if err != nil {
		return nil, fmt.Errorf("find user namespace of %s: %w", path, err)
	}
	ns := os.NewFile(uintptr(fd), "user namespace")
	// A namespace belongs to the user that created it, which is its own root.
	uid, err := unix.IoctlGetUint32(fd, unix.NS_GET_OWNER_UID)
	if err == nil && uid != m.UID {
		err = fmt.Errorf("it belongs to user %d, not to %d", uid, m.UID)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("check user namespace of %s: %w", path, err), ns.Close())
	}
	return ns, nil
}
