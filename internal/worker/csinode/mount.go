package csinode

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/csidriver"
)

// callTimeout bounds mounting, unmounting and expanding a volume.
const callTimeout = 2 * time.Minute

// ErrNotAttached means that the leader has not attached a volume to this node, or not in the current session.
var ErrNotAttached = errors.New("it is not attached to this node")

var errInContainer = errors.New("a container still uses it")

// Mounted is a volume that containers can use.
type Mounted struct {
	// Path is on the host. It is a device if Block is set, and otherwise a directory.
	Path  string
	Block bool
}

// AwaitAttached returns when the leader has attached a volume to this node and its driver is ready, or when ctx ends.
func (n *Node) AwaitAttached(ctx context.Context, id string) {
	for {
		v, changed := n.get(id)
		if _, err := n.find(v.assigned.GetDriver().GetName(), false); err == nil && !v.release {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Verify returns ErrNotAttached unless a volume has stayed attached since Mount.
func (n *Node) Verify(id string) error {
	if v, _ := n.get(id); v.release || !clustervol.SameAttachment(v.recorded, v.assigned) {
		return ErrNotAttached
	}
	return nil
}

// Mount stages and publishes a volume, unless that is done already. Config.Wanted must be true for it.
func (n *Node) Mount(ctx context.Context, id string) (Mounted, error) {
	unlock, err := n.calls.Lock(ctx, id)
	if err != nil {
		return Mounted{}, err
	}
	defer unlock()
	v, _ := n.get(id)
	a := v.assigned
	if a == nil || v.release {
		return Mounted{}, ErrNotAttached
	}
	switch {
	case v.recorded == nil:
		err = n.unmountUnrecorded(ctx, a)
	case !clustervol.SameAttachment(v.recorded, a): // another node may have written to it since
		err = n.unmount(ctx, v.recorded)
	case v.inherited, n.disconnected(a): // after a reboot the mount is gone, but the driver may still remember it
		err = n.unmount(ctx, v.recorded)
		if errors.Is(err, errInContainer) {
			err = nil
		}
	}
	if err != nil {
		return Mounted{}, err
	}
	secrets, err := n.secrets(a)
	if err != nil {
		return Mounted{}, err
	}
	mounted := Mounted{Block: a.GetAccessMode().GetMount() == nil}
	err = n.call(ctx, a, func(ctx context.Context, client *csidriver.Driver, host, seen csidriver.Paths) error {
		if err := n.record(a); err != nil {
			return err
		}
		if err := errors.Join(os.MkdirAll(host.Staging, 0o750), os.MkdirAll(filepath.Dir(host.Target), 0o750)); err != nil {
			return err
		}
		if err := client.Mount(ctx, a, seen, secrets); err != nil {
			return err
		}
		n.edit(id, func(v *volume) { v.published = true })
		mounted.Path = host.Target
		return checkPublished(host.Target, mounted.Block)
	})
	return mounted, err
}

// checkPublished verifies that a driver's mount has reached the host. A task would otherwise start on an empty
// directory.
func checkPublished(target string, block bool) error {
	info, err := os.Stat(target)
	if err != nil {
		return fmt.Errorf("the driver reported success, but published nothing: %w", err)
	}
	if block {
		if info.Mode()&fs.ModeDevice == 0 {
			return fmt.Errorf("the driver reported success, but %s is not a device", target)
		}
		return nil
	}
	if mounted, err := mountinfo.Mounted(target); err != nil || !mounted {
		return errors.Join(fmt.Errorf("the driver reported success, but nothing is mounted at %s", target), err)
	}
	return nil
}

func (n *Node) record(a *api.VolumeAssignment) error {
	a = proto.CloneOf(a)
	a.Secrets = nil
	data, err := proto.Marshal(a)
	if err == nil {
		err = os.MkdirAll(n.cfg.Dir, 0o700)
	}
	if err == nil {
		err = atomicfile.Write(filepath.Join(n.cfg.Dir, a.GetId()+recordSuffix), data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record the mount: %w", err)
	}
	n.edit(a.GetId(), func(v *volume) { v.recorded, v.inherited = a, false })
	return nil
}

// unmount reverses Mount. Callers hold the volume's lock.
func (n *Node) unmount(ctx context.Context, a *api.VolumeAssignment) error {
	// A container has its own mount of the volume, which the driver would neither see nor remove.
	running, err := n.cfg.Running(ctx, a.GetId())
	if running {
		err = errInContainer
	}
	if err == nil {
		err = n.call(ctx, a, func(ctx context.Context, client *csidriver.Driver, host, seen csidriver.Paths) error {
			if err := client.Unmount(ctx, a, seen); err != nil {
				return err
			}
			return remove(host, filepath.Join(n.cfg.Dir, a.GetId()+recordSuffix))
		})
	}
	if err != nil {
		return fmt.Errorf("cannot unmount it: %w", err)
	}
	n.edit(a.GetId(), func(v *volume) { v.recorded, v.published, v.expanded = nil, false, 0 })
	return nil
}

// unmountUnrecorded removes a mount whose record is lost, as when the node has left the swarm and joined again.
// Callers hold the volume's lock.
func (n *Node) unmountUnrecorded(ctx context.Context, a *api.VolumeAssignment) error {
	found, err := n.cfg.Running(ctx, a.GetId())
	if d, missing := n.find(a.GetDriver().GetName(), false); missing == nil {
		host, _ := d.paths(a)
		found = found || isMounted(host.Target) || isMounted(host.Staging)
	}
	if err != nil || !found {
		return err
	}
	return n.unmount(ctx, a)
}

// onlyRecorded reports whether a volume's driver is absent and nothing is left to unmount, as on a paused or drained
// node after a reboot. Such a volume can be released. Its record stays, so that the driver cleans up when it returns.
func (n *Node) onlyRecorded(ctx context.Context, a *api.VolumeAssignment) bool {
	if _, missing := n.find(a.GetDriver().GetName(), false); missing == nil {
		return false
	}
	if running, err := n.cfg.Running(ctx, a.GetId()); running || err != nil {
		return false
	}
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return !strings.Contains(m.Mountpoint, a.GetId()), false })
	return err == nil && len(mounts) == 0
}

func isMounted(path string) bool {
	mounted, err := mountinfo.Mounted(path) // other errors mean that the path is gone
	return mounted || isDead(err)
}

// isDead reports whether an error comes from a mount that has lost its FUSE process or its server.
func isDead(err error) bool {
	return errors.Is(err, syscall.ENOTCONN) || errors.Is(err, syscall.ESTALE)
}

// disconnected reports whether a volume is mounted, but unusable until it is mounted again.
func (n *Node) disconnected(a *api.VolumeAssignment) bool {
	d, err := n.find(a.GetDriver().GetName(), false)
	if err != nil {
		return false
	}
	host, _ := d.paths(a)
	_, err = os.Stat(host.Target)
	return isDead(err)
}

// remove deletes the paths of a volume, and then its record. It fails if a path is still a mount point.
func remove(host csidriver.Paths, record string) error {
	for _, path := range []string{host.Target, host.Staging} {
		if isMounted(path) {
			return fmt.Errorf("the driver reported success, but %s is still mounted", path)
		}
		_ = os.Remove(path) // never recursively; a driver may have left files of its own there
	}
	if err := os.Remove(record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// expand grows the file system of a volume. Callers hold the volume's lock.
func (n *Node) expand(ctx context.Context, a *api.VolumeAssignment) error {
	secrets, err := n.secrets(a)
	if err == nil {
		err = n.call(ctx, a, func(ctx context.Context, client *csidriver.Driver, _, seen csidriver.Paths) error {
			return client.Expand(ctx, a, seen, secrets)
		})
	}
	if err != nil {
		return fmt.Errorf("cannot grow its file system: %w", err)
	}
	n.edit(a.GetId(), func(v *volume) { v.expanded = clustervol.ExpandTo(a) })
	return nil
}

// call runs f with a volume's driver, and with its paths as the host and the driver see them.
func (n *Node) call(
	ctx context.Context, a *api.VolumeAssignment, f func(ctx context.Context, client *csidriver.Driver, host, seen csidriver.Paths) error,
) error {
	d, err := n.find(a.GetDriver().GetName(), false)
	if err != nil {
		return err
	}
	client, err := csidriver.Open(d.dial)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	host, seen := d.paths(a)
	return f(ctx, client, host, seen)
}

// paths returns the paths of a volume as the host and the driver see them.
func (d *driver) paths(a *api.VolumeAssignment) (host, seen csidriver.Paths) {
	return csidriver.Paths{Staging: filepath.Join(d.Staged.Host, a.GetId()), Target: filepath.Join(d.Published.Host, a.GetId())},
		csidriver.Paths{Staging: filepath.Join(d.Staged.Driver, a.GetId()), Target: filepath.Join(d.Published.Driver, a.GetId())}
}

func (n *Node) secrets(a *api.VolumeAssignment) (map[string]string, error) {
	values := map[string]string{}
	for _, ref := range a.GetSecrets() {
		value, ok := n.cfg.Secret(ref.GetSecret())
		if !ok {
			return nil, fmt.Errorf("the secret for the key %s does not exist: create it", ref.GetKey())
		}
		values[ref.GetKey()] = string(value)
	}
	return values, nil
}
