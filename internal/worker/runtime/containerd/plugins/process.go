package plugins

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/process"
)

const (
	// stopGrace is the time between SIGTERM and SIGKILL, and stopTimeout bounds a whole stop.
	stopGrace, stopTimeout = 10 * time.Second, 30 * time.Second
	// A log of more than maxLog bytes is rotated. Its size is checked every logCheck.
	maxLog, logCheck = 10 << 20, time.Minute
	// shortID is the length of the id in paths of sockets.
	shortID = 12
)

// bundle is the directory that the OCI runtime starts a plugin from.
func (m *Manager) bundle(r *record) string { return filepath.Join(m.cfg.State, r.ID[:shortID]) }

func (m *Manager) socketDir(r *record) string { return filepath.Join(m.bundle(r), "s") }

// pidFile is also read by `skep down`.
func (m *Manager) pidFile(r *record) string { return filepath.Join(m.bundle(r), "plugin.pid") }

func (m *Manager) logPath(r *record) string { return filepath.Join(m.dir(r), logFile) }

// runtime returns the command line of the OCI runtime.
func (m *Manager) runtime(args ...string) []string {
	return m.cfg.Runtime(append([]string{"--root", filepath.Join(m.cfg.State, "runtime")}, args...)...)
}

// run starts the process of a plugin that the caller has acquired, unless it runs, and waits until it listens.
func (m *Manager) run(ctx context.Context, r *record, timeout time.Duration) (process.Process, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	p, err := process.ReadPIDFile(m.pidFile(r))
	if err != nil {
		p, err = m.start(ctx, r)
		if err != nil {
			return p, err
		}
	}
	for poll := backoff.New(backoff.Policy{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}); m.endpoint(r).Ping(ctx) != nil; {
		if !p.Alive() {
			return p, m.exited(r)
		}
		if poll.Wait(ctx) != nil {
			return p, fmt.Errorf("it does not listen on %s after %v; see %s", r.Config.Interface.Socket, timeout, m.logPath(r))
		}
	}
	m.update(r.ID, func(e *entry) { e.fault = nil })
	return p, nil
}

// exited returns the error for a process that has ended. It does not quote the log, which may hold credentials.
func (m *Manager) exited(r *record) error { return fmt.Errorf("it exited; see %s", m.logPath(r)) }

func (m *Manager) start(ctx context.Context, r *record) (process.Process, error) {
	if err := m.clear(ctx, r); err != nil {
		return process.Process{}, err
	}
	if err := m.prepare(r); err != nil {
		return process.Process{}, err
	}
	log, err := process.OpenLog(m.logPath(r))
	if err != nil {
		return process.Process{}, err
	}
	defer log.Close() //nolint:errcheck // the plugin has its own descriptor
	rawPID, messages := filepath.Join(m.bundle(r), "init.pid"), filepath.Join(m.bundle(r), "runtime.log")
	argv := m.runtime("--log", messages, "run", "--detach", "--bundle", m.bundle(r), "--pid-file", rawPID, r.ID)
	cmd := process.Detached(argv[0], argv[1:], log)
	if err := cmd.Start(); err != nil {
		return process.Process{}, err
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })() // clear removes what it leaves
	if err := cmd.Wait(); err != nil {
		return process.Process{}, fmt.Errorf("start its container: %w: %s", err, strings.TrimSpace(process.Tail(messages, 500)))
	}
	text, err := os.ReadFile(rawPID)
	if err != nil {
		return process.Process{}, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return process.Process{}, fmt.Errorf("read its process id: %w", err)
	}
	p, err := process.Find(pid)
	if err != nil {
		return p, m.exited(r)
	}
	return p, p.WritePIDFile(m.pidFile(r))
}

// prepare writes the bundle of a plugin and makes its mounts.
func (m *Manager) prepare(r *record) error {
	spec, err := m.spec(r)
	if err != nil {
		return err
	}
	text, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	root, p := filepath.Join(m.bundle(r), rootfsDir), m.endpoint(r)
	if err := errors.Join(os.MkdirAll(root, 0o700), os.MkdirAll(m.socketDir(r), 0o755)); err != nil {
		return err
	}
	// The runtime makes the mount that holds the root private. Unless the root is a mount of its own, that is also the
	// mount of the propagated directory.
	if err := unix.Mount(p.Root, root, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount its root: %w", err)
	}
	if err := unix.Mount("", root, "", unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("mount its root: %w", err)
	}
	if p.PropagatedDir != "" {
		if err := share(p.PropagatedDir); err != nil {
			return fmt.Errorf("prepare its propagated mount: %w", err)
		}
	}
	return os.WriteFile(filepath.Join(m.bundle(r), "config.json"), text, 0o600)
}

// share creates a directory and ensures that it is on a shared mount.
func share(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	parents, err := mountinfo.GetMounts(func(i *mountinfo.Info) (skip, stop bool) {
		return !strings.HasPrefix(dir+"/", strings.TrimSuffix(i.Mountpoint, "/")+"/"), false
	})
	if err != nil {
		return err
	}
	slices.SortStableFunc(parents, func(a, b *mountinfo.Info) int { return len(a.Mountpoint) - len(b.Mountpoint) })
	if n := len(parents); n > 0 && strings.Contains(parents[n-1].Optional, "shared:") {
		return nil
	}
	if err := unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	return unix.Mount("", dir, "", unix.MS_SHARED|unix.MS_REC, "")
}

// propagatedMounts returns what a plugin has mounted below its propagated directory.
func (m *Manager) propagatedMounts(r *record) ([]*mountinfo.Info, error) {
	dir, err := filepath.EvalSymlinks(filepath.Join(m.dir(r), propagatedDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return mountinfo.GetMounts(func(i *mountinfo.Info) (skip, stop bool) { return !strings.HasPrefix(i.Mountpoint, dir+"/"), false })
}

// wait returns why a plugin's process has ended, and bounds its log until then.
func (m *Manager) wait(ctx context.Context, r *record, p process.Process) error {
	for {
		period, cancel := context.WithTimeout(ctx, logCheck)
		err := p.Wait(period)
		cancel()
		switch {
		case err == nil:
			return m.exited(r)
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			return err
		}
		if err := rotate(m.logPath(r)); err != nil {
			m.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "log of a plugin was not rotated", slog.String("plugin", r.Name), slog.Any("error", err))
		}
	}
}

// rotate moves the end of a long log to PATH.1. It truncates the file, because the plugin keeps it open.
func rotate(path string) error {
	log, err := os.Open(path)
	if err != nil {
		return err
	}
	defer log.Close() //nolint:errcheck // only read
	info, err := log.Stat()
	if err != nil || info.Size() <= maxLog {
		return err
	}
	old, err := os.OpenFile(path+".1", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = io.Copy(old, io.NewSectionReader(log, info.Size()-maxLog, maxLog))
		err = errors.Join(err, old.Close())
	}
	return errors.Join(err, os.Truncate(path, 0))
}

// stop ends the process of a plugin that the caller has acquired, if it has one.
func (m *Manager) stop(ctx context.Context, r *record) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout) // a half-stopped plugin would not be restarted
	defer cancel()
	m.update(r.ID, func(e *entry) {
		if e.unwatch != nil {
			e.unwatch()
		}
		e.unwatch, e.fault = nil, errStarting
	})
	if p, err := process.ReadPIDFile(m.pidFile(r)); err == nil {
		if err := p.Stop(ctx, stopGrace); err != nil {
			return fmt.Errorf("stop plugin %s: %w", r.Name, err)
		}
	}
	return m.clear(ctx, r)
}

// clear removes what a run has left. Mounts of volumes stay, unless they ended with the plugin.
func (m *Manager) clear(ctx context.Context, r *record) error {
	if _, err := os.Stat(m.bundle(r)); err == nil {
		argv := m.runtime("delete", "--force", r.ID)
		_ = exec.CommandContext(ctx, argv[0], argv[1:]...).Run() // it fails if the runtime has no state
	}
	mounts, err := m.propagatedMounts(r)
	for _, i := range slices.Backward(mounts) {
		if strings.HasPrefix(i.FSType, "fuse") && errors.Is(unix.Statfs(i.Mountpoint, new(unix.Statfs_t)), unix.ENOTCONN) {
			err = errors.Join(err, unix.Unmount(i.Mountpoint, unix.MNT_DETACH))
		}
	}
	if err := errors.Join(err, process.RemoveTree(m.bundle(r)), os.RemoveAll(filepath.Join(m.cfg.State, "runtime", r.ID))); err != nil {
		return fmt.Errorf("clean up after plugin %s: %w", r.Name, err)
	}
	return nil
}
