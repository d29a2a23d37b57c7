package dataroot

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

const (
	// runningFile exists from a daemon's start to its clean stop, and has the ID of that boot of the host.
	runningFile = "running"
	// crashFile keeps the last crash, which the daemon may not be able to report before it stops again.
	crashFile = "last-crash"
)

// MarkRunning records that a daemon has started, and returns the last crash: now, if the previous daemon has not called
// MarkStopped. It is zero if there was none. The result is valid also with an error, after which the next crash may go
// unnoticed.
func MarkRunning(root string, now time.Time) (last nodespec.Incident, err error) {
	bootID, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return last, fmt.Errorf("read boot ID: %w", err)
	}
	running, crash := filepath.Join(root, runningFile), filepath.Join(root, crashFile)
	if before, absent := os.ReadFile(running); absent == nil {
		last = nodespec.Incident{Time: now.UTC(), Subject: nodespec.CrashOfHost}
		if bytes.Equal(before, bootID) {
			last.Subject = nodespec.CrashOfDaemon
		}
		err = atomicfile.Write(crash, []byte(last.Label()), 0o600)
	} else if text, absent := os.ReadFile(crash); absent == nil {
		if stored, ok := nodespec.ParseIncident(string(text)); ok {
			last = stored
		}
	}
	return last, errors.Join(err, atomicfile.Write(running, bootID, 0o600))
}

// MarkStopped records that the daemon has stopped cleanly. It works on a full disk.
func MarkStopped(root string) error {
	if err := os.Remove(filepath.Join(root, runningFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return atomicfile.SyncDir(root)
}
