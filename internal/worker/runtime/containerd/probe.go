package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

// The probes write more than a start does, so that a file system which has failed a start also fails its probe.
const (
	probeSize      = 1 << 20
	stateProbeSize = 128 << 10
)

var _ runtime.HostProber = (*Engine)(nil)

// ProbeDisk implements runtime.HostProber. The file is removed before the kernel writes it out, so an idle disk stays
// idle.
func (e *Engine) ProbeDisk() error {
	err := probeWrite(e.cfg.Root, probeSize)
	errno, _ := errors.AsType[unix.Errno](err)
	switch {
	case err == nil:
		return nil
	case errno == unix.ENOSPC || errno == unix.EDQUOT:
		return e.diskFull()
	case errno == unix.EROFS:
		return errors.New("the file system of its data root is read-only: check the kernel's log for disk errors")
	default:
		return fmt.Errorf("its data root cannot be written: %w", err)
	}
}

func probeWrite(dir string, size int) error {
	path := filepath.Join(dir, "write-probe")
	err := os.WriteFile(path, make([]byte, size), 0o600)
	_ = os.Remove(path) // the next probe overwrites a file that stays
	return err
}

// LowOnSpace implements runtime.HostProber.
func (e *Engine) LowOnSpace() bool {
	low, _ := checks.LowSpace(e.cfg.Root)
	return low
}

// diskFull describes a full disk, with what takes its space once that has been measured.
func (e *Engine) diskFull() error {
	text := "the disk of its data root is full"
	if users := e.SpaceUsers(); users != "" {
		text += " (" + users + ")"
	}
	return errors.New(text + ": " + cmp.Or(e.SpaceRemedy(), "run `skep disk` on that node to see what uses it"))
}

// ProbeRuntime implements runtime.HostProber.
func (e *Engine) ProbeRuntime(ctx context.Context) error {
	if err := e.boot.await(ctx); err != nil {
		return err
	}
	if _, err := e.client.Version(e.ns(ctx)); err != nil { // it waits for a containerd that restarts
		return supervise.ErrSilent
	}
	oci, err := e.runtimes.current(ctx)
	if err != nil {
		return err
	}
	if err := exec.CommandContext(ctx, oci.Path, "--version").Run(); err != nil {
		return fmt.Errorf("its OCI runtime does not run: %w", err)
	}
	if _, err := os.Stat(e.shim); err != nil {
		return fmt.Errorf("a program of Skep is missing, so install the package again: %w", err)
	}
	if err := probeWrite(e.cfg.State, stateProbeSize); err != nil {
		return fmt.Errorf("its exec root cannot be written: %w", err)
	}
	return nil
}
