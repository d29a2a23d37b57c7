// Package detached runs detached processes that outlive the daemon that started them. Each is identified by its
// control socket, through which a restarted daemon finds it. The process exits when the socket is removed or
// replaced, so deleting a node's files also stops its processes.
//
// The package has no state and is safe for concurrent use. It frames the messages on the socket, but does not define them.
package detached

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/process"
)

const (
	// socketCheck is how often a process checks that its socket still exists.
	socketCheck = 2 * time.Second
	// startTimeout bounds the start of a process on a loaded machine.
	startTimeout = 20 * time.Second
	// endTimeout is the grace period between SIGTERM and SIGKILL.
	endTimeout = 5 * time.Second
)

// throughDir calls f with a short path to socket via /proc/self/fd, because the full path may exceed the kernel's
// limit for socket addresses.
func throughDir(socket string, f func(short string) error) error {
	dir, err := os.Open(filepath.Dir(socket))
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only held open
	return f(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(socket)))
}

// Listen creates the calling process's socket, replacing any existing one.
func Listen(socket string) (*net.UnixListener, error) {
	var l *net.UnixListener
	err := throughDir(socket, func(short string) (err error) {
		// Listen under a temporary name, so that the socket accepts connections as soon as it appears.
		fresh := short + "+"
		_ = os.Remove(fresh)
		l, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: fresh})
		if err != nil {
			return err
		}
		l.SetUnlinkOnClose(false)
		return errors.Join(os.Chmod(fresh, 0o600), os.Rename(fresh, short))
	})
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", socket, err)
	}
	return l, nil
}

// Removed returns a channel that is closed when the calling process's socket is removed or replaced.
func Removed(ctx context.Context, socket string) (<-chan struct{}, error) {
	var own unix.Stat_t
	if err := unix.Stat(socket, &own); err != nil {
		return nil, fmt.Errorf("listen on %s: %w", socket, err)
	}
	removed := make(chan struct{})
	go func() {
		tick := time.NewTicker(socketCheck)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				var now unix.Stat_t
				if err := unix.Stat(socket, &now); err != nil || now.Ino != own.Ino {
					close(removed)
					return
				}
			}
		}
	}()
	return removed, nil
}

// Dial connects to the process of a socket; an error means that none runs.
func Dial(socket string) (*net.UnixConn, error) {
	var c *net.UnixConn
	err := throughDir(socket, func(short string) (err error) {
		c, err = net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: short})
		return err
	})
	return c, err
}

// Start starts a program that creates socket, and returns a connection once it is listening.
func Start(ctx context.Context, c process.Command, socket string) (*net.UnixConn, error) {
	started, err := process.Start(c)
	if err != nil {
		return nil, err
	}
	name := filepath.Base(c.Path)
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		if conn, err := Dial(socket); err == nil {
			if p, err := Peer(conn); err == nil && p == started { // not the process it replaces
				return conn, nil
			}
			_ = conn.Close()
		}
		if !started.Alive() {
			return nil, fmt.Errorf("start %s: it exited: %s", name, strings.TrimSpace(process.Tail(c.Log, 300)))
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(fmt.Errorf("start %s: %w", name, ctx.Err()), started.Signal(unix.SIGKILL))
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Peer returns the process that listens at the other end.
func Peer(c *net.UnixConn) (process.Process, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return process.Process{}, err
	}
	var cred *unix.Ucred
	var failed error
	if err := raw.Control(func(fd uintptr) {
		cred, failed = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return process.Process{}, err
	}
	if failed != nil {
		return process.Process{}, failed
	}
	return process.Find(int(cred.Pid))
}

// Runs reports whether the process at the other end runs the installed version of a program. It is true if the program
// is no longer installed.
func Runs(c *net.UnixConn, program string) bool {
	p, err := Peer(c)
	if err != nil {
		return false
	}
	runs, err := os.Stat(fmt.Sprintf("/proc/%d/exe", p.PID))
	if err != nil {
		return false
	}
	installed, err := os.Stat(program)
	return err != nil || os.SameFile(runs, installed)
}

// End stops the process listening on socket, if any, waits for it to exit, and removes the socket.
func End(ctx context.Context, socket string) error {
	if c, err := Dial(socket); err == nil {
		p, err := Peer(c)
		_ = c.Close()
		if err == nil {
			err = p.Stop(ctx, endTimeout)
		}
		if err != nil && !errors.Is(err, process.ErrNotRunning) {
			return err
		}
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
