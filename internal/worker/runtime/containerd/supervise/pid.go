package supervise

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/programs"
)

// ErrMoved is returned by Start if the data root was moved while containerd ran.
var ErrMoved = errors.New("containerd still uses the data root under its former path")

// oldName is that of the containerd which Skep 0.2 started. It may run on under a newer daemon.
const oldName = "containerd"

// findLost finds a containerd of ours that runs although its pid file is gone or damaged, and writes the
// file again. A second one would wait for the databases of the first, for ever.
func (c *Containerd) findLost() error {
	if c.pid() != 0 {
		return nil
	}
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		return fmt.Errorf("look for containerd: %w", err)
	}
	for _, file := range all {
		cmdline, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended
		}
		args := strings.Split(string(cmdline), "\x00")
		name := filepath.Base(args[0])
		if name != programs.Containerd && name != oldName {
			continue
		}
		if !slices.Contains(args, c.config()) {
			if err := c.checkNotMoved(filepath.Dir(file), args); err != nil {
				return err
			}
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		if err != nil {
			return fmt.Errorf("look for containerd: %w", err)
		}
		c.savePID(pid)
		return nil
	}
	return nil
}

// checkNotMoved returns an error if the containerd with a directory in /proc uses our files under their former path.
// It holds the databases, and its shims would write logs and exit statuses to the former path.
func (c *Containerd) checkNotMoved(proc string, args []string) error {
	ours, err := os.Stat(c.LogPath())
	theirs, theirErr := os.Stat(filepath.Join(proc, "fd", "1"))
	i := slices.Index(args, "--config") + 1
	if err != nil || theirErr != nil || !os.SameFile(ours, theirs) || i == 0 || i == len(args) {
		return nil //nolint:nilerr // it belongs to another data root
	}
	former := filepath.Dir(filepath.Dir(args[i]))
	return model.Errorf(model.Precondition, "%w %s: restart the machine, "+
		"or move the directory back and run `skep down --data-root %s` before moving it", ErrMoved, former, former)
}

// savePID writes the pid file atomically, so that a concurrent reader does not conclude that containerd is down. On a
// full disk it only remembers the number, and the next daemon uses findLost.
func (c *Containerd) savePID(pid int) {
	if err := atomicfile.Write(filepath.Join(c.cfg.Dir, "pid"), []byte(strconv.Itoa(pid)+"\n"), 0o600); err != nil {
		c.cfg.Log.Warn("the pid file of containerd was not written", slog.Any("error", err))
		c.unsaved.Store(int64(pid))
		return
	}
	c.unsaved.Store(0)
}
