package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/process"
)

// lockFile is what a daemon holds locked in each of its directories while it runs.
const lockFile = "daemon.lock"

// lockDataRoot waits until no other `skep up` or `skep down` is using a data root, and excludes them until unlock. It
// locks the directory itself, which `skep down` does not remove.
func lockDataRoot(ctx context.Context, a *cmdutil.App, dataRoot string) (unlock func(), err error) {
	if err := os.MkdirAll(dataRoot, 0o711); err != nil {
		return nil, fmt.Errorf("make directory: %w", err)
	}
	dir, err := os.Open(dataRoot)
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	for reported := false; ; {
		err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			return func() { _ = dir.Close() }, nil // closing unlocks
		}
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, errors.Join(fmt.Errorf("lock data directory %s: %w", dataRoot, err), dir.Close())
		}
		if !reported {
			a.Infof("waiting until another `skep up` or `skep down` of this node ends")
			reported = true
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(fmt.Errorf("wait for another `skep up` or `skep down` in %s: %w", dataRoot, ctx.Err()), dir.Close())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// lockIdle keeps daemons out of two directories until release, and refuses while one runs there.
func lockIdle(a *cmdutil.App, dataRoot, execRoot string) (release func(), err error) {
	release, err = a.Lock(dataRoot, execRoot)
	if err == nil {
		return release, nil
	}
	for _, dir := range []string{dataRoot, execRoot} {
		if holder, found := lockHolder(dir); found {
			return nil, fmt.Errorf("process %d is a daemon that uses one of these directories, "+
				"and `skep up` did not start it with them: stop it first, or name the directories that `skep up` was given", holder.PID)
		}
	}
	return nil, err
}

// process returns the daemon that `skep up` started in the background, also one that does not work in
// the data root yet: process.ErrNotRunning if there is none.
func (i installation) process() (process.Process, error) {
	p, err := process.ReadPIDFile(i.pidFile())
	if errors.Is(err, process.ErrNotRunning) {
		return i.running()
	}
	return p, err
}

// running returns the daemon that works in the node's data root, if `skep up` started it:
// process.ErrNotRunning otherwise. The pid file may name another, that of a start that failed.
func (i installation) running() (process.Process, error) {
	e, found := lockHolder(i.DataRoot)
	if !found || len(e.Args) <= len(i.Args) || !slices.Equal(e.Args[1:1+len(i.Args)], i.Args) {
		return process.Process{}, process.ErrNotRunning
	}
	return e.Process, nil
}

// lockHolder returns the process that has a directory's daemon.lock open. A daemon that fails to get the lock exits
// immediately.
func lockHolder(dir string) (holder process.Entry, found bool) {
	lock, err := os.Stat(filepath.Join(dir, lockFile))
	if err != nil {
		return process.Entry{}, false
	}
	_, _ = process.Select(func(e process.Entry) bool { // without /proc no process is found
		fds := filepath.Join("/proc", strconv.Itoa(e.PID), "fd")
		entries, err := os.ReadDir(fds)
		if err != nil || found {
			return false // it has ended
		}
		for _, fd := range entries {
			path := filepath.Join(fds, fd.Name())
			// Checking the name first avoids touching file systems that may hang.
			if name, err := os.Readlink(path); err != nil || filepath.Base(name) != lockFile {
				continue
			}
			if open, err := os.Stat(path); err == nil && os.SameFile(open, lock) {
				holder, found = e, true
			}
		}
		return false
	})
	return holder, found
}
