package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"slices"

	runc "github.com/containerd/go-runc"
)

// keepOption of `run` leaves the container to a later `delete`. BuildKit always gives it, but older versions of crun, as
// in Debian 12, do not know it.
const keepOption = "--keep"

// adaptToRuntime makes BuildKit's commands suit an OCI runtime.
func adaptToRuntime(ctx context.Context, program string) error {
	help, err := exec.CommandContext(ctx, program, "run", "--help").Output()
	if err != nil {
		return fmt.Errorf("ask %s for its options: %w", program, err)
	}
	if !bytes.Contains(help, []byte(keepOption)) {
		runc.Monitor = withoutKeep{runc.Monitor}
	}
	return nil
}

// withoutKeep starts the commands of a runtime that lacks keepOption.
type withoutKeep struct{ runc.ProcessMonitor }

// Start implements [runc.ProcessMonitor].
func (m withoutKeep) Start(cmd *exec.Cmd) (chan runc.Exit, error) {
	return m.ProcessMonitor.Start(dropKeep(cmd))
}

// StartLocked implements [runc.ProcessMonitor].
func (m withoutKeep) StartLocked(cmd *exec.Cmd) (chan runc.Exit, error) {
	return m.ProcessMonitor.StartLocked(dropKeep(cmd))
}

func dropKeep(cmd *exec.Cmd) *exec.Cmd {
	cmd.Args = slices.DeleteFunc(cmd.Args, func(a string) bool { return a == keepOption })
	if i := slices.Index(cmd.Args, "delete"); i >= 0 {
		cmd.Args = slices.Insert(cmd.Args, i+1, "--force") // makes deleting a missing container succeed
	}
	return cmd
}
