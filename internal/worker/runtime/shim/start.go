package shim

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	runc "github.com/containerd/go-runc"
	"golang.org/x/sys/unix"
)

// starter starts and deletes containers without running crun. `crun start` only writes a byte to the FIFO at which the
// container's first process waits, and `crun delete` only removes directories. Running crun for that takes a fifth of
// the time of a start, and of a removal. All else is left to the runtime.
type starter struct {
	runc.ProcessMonitor

	programs *sealed
	pipes    *execPipes
}

// Start implements [runc.ProcessMonitor].
func (s starter) Start(cmd *exec.Cmd) (chan runc.Exit, error) {
	return s.unlessDone(cmd, s.ProcessMonitor.Start)
}

// StartLocked implements [runc.ProcessMonitor].
func (s starter) StartLocked(cmd *exec.Cmd) (chan runc.Exit, error) {
	return s.unlessDone(cmd, s.ProcessMonitor.StartLocked)
}

func (s starter) unlessDone(cmd *exec.Cmd, run func(*exec.Cmd) (chan runc.Exit, error)) (chan runc.Exit, error) {
	if !runInProcess(cmd.Args) {
		s.pipes.connect(cmd)
		s.programs.use(cmd)
		enterFor(cmd)
		return run(cmd)
	}
	ended := make(chan runc.Exit, 1)
	ended <- runc.Exit{}
	return ended, nil
}

// Wait implements [runc.ProcessMonitor].
func (s starter) Wait(cmd *exec.Cmd, ended chan runc.Exit) (int, error) {
	if cmd.Process == nil { // it was not needed
		return (<-ended).Status, nil
	}
	return s.ProcessMonitor.Wait(cmd, ended)
}

// runInProcess performs a runtime command in process, and reports whether it could.
func runInProcess(args []string) bool {
	root, n := slices.Index(args, "--root"), len(args)
	if root < 0 || root+3 >= n {
		return false
	}
	dir := filepath.Join(args[root+1], args[n-1])
	switch args[n-2] {
	case "start":
		return releaseStart(dir)
	case "delete":
		return forget(dir, cgroups)
	}
	return false
}

// withoutHooks reports whether the container whose state is in dir surely has no hooks of a kind.
func withoutHooks(dir, kind string) bool {
	spec, err := os.ReadFile(filepath.Join(dir, "config.json"))
	return err == nil && !bytes.Contains(spec, []byte(`"`+kind+`"`))
}

// releaseStart starts the container whose state is in dir, and reports whether it did. It does not if the FIFO has no
// reader, as with a runtime that starts containers differently, or if there are poststart hooks for the runtime to run.
func releaseStart(dir string) bool {
	if !withoutHooks(dir, "poststart") {
		return false
	}
	path := filepath.Join(dir, "exec.fifo")
	fifo, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fifo)                  //nolint:errcheck // the byte is there or not
	if err := os.Remove(path); err != nil { // by this the runtime knows that the container was started
		return false
	}
	_, err = unix.Write(fifo, []byte{0})
	return err == nil // otherwise the process has exited, which the runtime will report
}
