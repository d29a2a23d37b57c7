package volumes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// A volume with the options "type" and "device" is a file system that is mounted while a container uses it. The
// kernel is the source of truth for mounts, and Config.Running for users. There are no reference counts that could
// be wrong after a daemon restart.
//
// An unresponsive server can block mount(2) for minutes. Each mount and unmount therefore runs in its own
// goroutine, one at a time per volume, and callers choose their own timeout.

const (
	// resolveTime is the timeout for resolving a server's address.
	resolveTime = 10 * time.Second
	// unmountTime is how long callers wait for an unmount. It goes on after that.
	unmountTime = 5 * time.Second
)

// operation is one mount or unmount.
type operation struct {
	done chan struct{}
	err  error // valid when done is closed
}

// Mount mounts the volumes among mounts for a container that is about to start, and claims them until
// [Store.Release]. It stops waiting when ctx is done. wanted are the mounts as the container requested them,
// which include passwords that are not stored on disk.
func (s *Store) Mount(ctx context.Context, container string, mounts []Mount, wanted []mount.Mount) error {
	for _, m := range mounts {
		if m.Type != mount.TypeVolume {
			continue
		}
		s.claim(m.Name, container)
		if err := s.checkUnlocked(m.Name); err != nil {
			return err
		}
		if err := s.markMounted(m.Name); err != nil {
			return err
		}
		v := s.get(m.Name)
		if v == nil || !v.external() {
			continue
		}
		for _, w := range wanted {
			if w.Source == m.Name && w.VolumeOptions != nil && w.VolumeOptions.DriverConfig != nil {
				s.remember(v, w.VolumeOptions.DriverConfig.Options)
			}
		}
		if err := s.attach(ctx, v.Name); err != nil {
			return err
		}
	}
	return nil
}

// remember takes over a password that is not on disk.
func (s *Store) remember(v *record, options map[string]string) {
	if !strings.Contains(v.Options["o"], docker.HiddenPassword) || !same(v.Options, options) {
		return
	}
	full := *v
	full.Options = maps.Clone(options)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[v.Name] == v {
		s.all[v.Name] = &full
	}
}

// attach mounts a volume, if it is not.
func (s *Store) attach(ctx context.Context, name string) error {
	v := s.get(name)
	if v == nil {
		return docker.NoSuchVolume(name)
	}
	err := s.await(ctx, name, func(ctx context.Context) error {
		switch v := s.get(name); {
		case v == nil:
			return docker.NoSuchVolume(name)
		case v.Driver != "":
			return s.mountFrom(ctx, v)
		default:
			return s.mount(ctx, v)
		}
	})
	if !errors.Is(err, errBusy) {
		return err
	}
	if v.Driver != "" {
		return &runtime.MountError{Volume: name, Slow: true, Text: fmt.Sprintf(
			"error while mounting volume '%s': plugin %s has not mounted it yet, and may not be responding", name, v.Driver)}
	}
	shown := docker.HidePasswords(v.Options)
	return &runtime.MountError{Volume: name, Slow: true, Text: fmt.Sprintf(
		"error while mounting volume '%s': mount %s, data: %s: timed out, the server may not be responding", s.data(name),
		shown["device"], shown["o"])}
}

// errBusy is the error of a caller that has stopped waiting for a volume's operation.
var errBusy = errors.New("an operation on the volume is still in progress")

// await runs f as the volume's next operation. When ctx ends it returns errBusy, and an f that has begun continues.
func (s *Store) await(ctx context.Context, name string, f func(context.Context) error) error {
	for {
		s.mu.Lock()
		op := s.busy[name]
		own := op == nil
		if own {
			op = s.begin(name, func() error { return f(context.WithoutCancel(ctx)) }) // it outlives its caller
		}
		s.mu.Unlock()
		select {
		case <-op.done:
		case <-ctx.Done():
			return errBusy
		}
		if own {
			return op.err
		}
	}
}

// begin runs f as the volume's operation. The caller holds mu, and there is none.
func (s *Store) begin(name string, f func() error) *operation {
	op := &operation{done: make(chan struct{})}
	s.busy[name] = op
	go func() {
		op.err = f()
		s.mu.Lock()
		delete(s.busy, name)
		s.mu.Unlock()
		close(op.done)
	}()
	return op
}

func (s *Store) data(name string) string { return filepath.Join(s.dir(name), "_data") }

// mount does the work of attach. The mount point exists only while the file system is mounted, so that no data can
// be written to the local disk by mistake.
func (s *Store) mount(ctx context.Context, v *record) error {
	path := s.data(v.Name)
	if on, err := s.mounted(); err != nil || len(on[v.Name]) > 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTime)
	defer cancel()
	m, err := source(ctx, v.Options, s.lookup)
	if err == nil {
		err = os.MkdirAll(path, 0o755)
		if err == nil {
			err = mountAlone(m, path)
			if number, ok := errors.AsType[unix.Errno](err); ok {
				err = number // without the passwords in the rest of the error
			}
		}
		if err != nil {
			_ = os.Remove(path) // an empty directory does no harm
		}
	}
	if err == nil {
		return nil
	}
	shown := docker.HidePasswords(v.Options)
	return &runtime.MountError{
		Volume: v.Name,
		Text: fmt.Sprintf("error while mounting volume '%s': failed to mount local volume: mount %s:%s, data: %s: %v%s",
			path, shown["device"], path, shown["o"], err, advice(v.Options, err)),
	}
}

// mountAlone mounts m as a slave mount. Otherwise a bind mount would be a peer of its source, and unmounting it
// would also remove the mounts below the source directory.
func mountAlone(m ctdmount.Mount, path string) error {
	if err := m.Mount(path); err != nil {
		return err
	}
	if err := unix.Mount("", path, "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return errors.Join(fmt.Errorf("separate mount: %w", err), unix.Unmount(path, 0))
	}
	return nil
}

// advice returns a hint that explains an error from mount(2), or "".
func advice(options map[string]string, err error) string {
	kind := options["type"]
	switch {
	case strings.Contains(options["o"], docker.HiddenPassword):
		return fmt.Sprintf(" (the password is not kept on this node: mount the volume with its options, type=%s and the others)", kind)
	case errors.Is(err, unix.ENODEV):
		return fmt.Sprintf(" (the kernel of this node has no file system %q)", kind)
	case errors.Is(err, unix.EINVAL):
		return " (the kernel does not take these options; its log, dmesg, may say which)"
	}
	return ""
}

// mounted returns where something is mounted in volumes, by their names, in the order of the mounts. It
// asks no file system.
func (s *Store) mounted() (map[string][]string, error) {
	dir, err := filepath.EvalSymlinks(s.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("find mounted volumes: %w", err)
	}
	list, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return nil, fmt.Errorf("find mounted volumes: %w", err)
	}
	out := map[string][]string{}
	for _, m := range list {
		if rest, ok := strings.CutPrefix(m.Mountpoint, dir+"/"); ok {
			name, _, _ := strings.Cut(rest, "/")
			out[name] = append(out[name], m.Mountpoint)
		}
	}
	return out, nil
}

// Unmount unmounts those volumes of an exited container that no other container uses.
func (s *Store) Unmount(ctx context.Context, container string, mounts []Mount) {
	for _, m := range mounts {
		if m.Type == mount.TypeVolume {
			s.detachIdle(ctx, m.Name, container)
		}
	}
}

// UnmountIdle unmounts all unused volumes, which interrupted operations may have left mounted.
func (s *Store) UnmountIdle(ctx context.Context) {
	s.mu.Lock()
	var names []string
	for name, v := range s.all {
		if v.external() {
			names = append(names, name)
		}
	}
	s.mu.Unlock()
	if len(names) == 0 {
		return
	}
	on, err := s.mounted()
	if err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "mounted volumes are not known", slog.Any("error", err))
	}
	var all sync.WaitGroup // so that a plugin or server that hangs delays the others only once
	for _, name := range names {
		if len(on[name]) > 0 || s.mountID(name) != "" {
			all.Go(func() { s.detachIdle(ctx, name, "") })
		}
	}
	all.Wait()
}

// detachIdle unmounts a volume unless a container other than the given one uses it.
func (s *Store) detachIdle(ctx context.Context, name, container string) {
	s.mu.Lock()
	v := s.all[name]
	if v == nil || !v.external() || s.busy[name] != nil || s.cfg.Running(name, container) ||
		slices.ContainsFunc(s.claims[name], func(id string) bool { return id != container }) {
		s.mu.Unlock()
		return
	}
	unbounded := context.WithoutCancel(ctx) // the unmount outlives its caller
	op := s.begin(name, func() error {
		if v.Driver != "" {
			return s.unmountFrom(unbounded, v)
		}
		return s.unmount(name)
	})
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, unmountTime)
	defer cancel()
	select {
	case <-op.done:
		if op.err != nil {
			s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "volume was not unmounted, trying again", slog.String("volume", name), slog.Any("error", op.err))
		}
	case <-ctx.Done():
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "volume takes long to unmount", slog.String("volume", name))
	}
}

// unmount takes away everything that is mounted below a volume's directory. What containers have mounted
// is theirs and stays.
func (s *Store) unmount(name string) error {
	on, err := s.mounted()
	if err != nil {
		return err
	}
	for _, point := range on[name] { // may include manual mounts; see mountAlone
		if err := unix.Mount("", point, "", unix.MS_SLAVE, ""); err != nil {
			return fmt.Errorf("separate mount %s: %w", point, err)
		}
	}
	for _, point := range slices.Backward(on[name]) {
		if err := unix.Unmount(point, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return fmt.Errorf("unmount %s: %w", point, err)
		}
	}
	if v := s.get(name); v != nil && v.external() {
		_ = os.Remove(s.data(name)) // an empty directory does no harm
	}
	return nil
}

// removeDir removes a volume's directory, but nothing of a file system that is mounted there.
func (s *Store) removeDir(ctx context.Context, name string) error {
	on, err := s.mounted()
	if err != nil {
		return err
	}
	for len(on[name]) > 0 {
		s.mu.Lock()
		op := s.busy[name]
		if op == nil {
			op = s.begin(name, func() error { return s.unmount(name) })
		}
		s.mu.Unlock()
		select {
		case <-op.done:
		case <-ctx.Done():
			return fmt.Errorf("remove volume %s: it is still being unmounted: %w", name, ctx.Err())
		}
		if op.err != nil {
			return op.err
		}
		on, err = s.mounted()
		if err != nil {
			return err
		}
	}
	if err := os.RemoveAll(s.dir(name)); err != nil {
		return fmt.Errorf("remove volume %s: %w", name, err)
	}
	return nil
}
