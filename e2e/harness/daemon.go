package harness

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/platform/process"
)

// Daemon is a single `skep daemon` that the test starts and stops itself.
type Daemon struct {
	Dir     string // contains all its files; short, because it contains sockets
	Program string // path of skep
	port    string // the manager address, unless the test passes its own
	Cmd     *exec.Cmd
	done    chan error
	Log     string
}

// Socket returns the path of the API socket.
func (d *Daemon) Socket() string { return filepath.Join(d.Dir, "s") }

// DataRoot returns the --data-root of the daemon.
func (d *Daemon) DataRoot() string { return filepath.Join(d.Dir, "data") }

// ExecRoot returns the --exec-root of the daemon.
func (d *Daemon) ExecRoot() string { return filepath.Join(d.Dir, "x") }

// NewDaemon returns a daemon that has not been started. It is stopped and removed with all its files after the test.
func NewDaemon(t *testing.T) *Daemon {
	t.Helper()
	skep := SkepBinary(t)
	dir, err := os.MkdirTemp("/tmp", "sk") //nolint:usetesting // t.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}
	d := &Daemon{Dir: dir, Program: skep, port: FreePort(t), Log: filepath.Join(dir, "log")}
	keepTempDirs(t)
	t.Cleanup(func() {
		if t.Failed() {
			if data, err := os.ReadFile(d.Log); err == nil {
				t.Logf("--- log of %s\n%s", dir, data[max(0, len(data)-6000):])
			}
		}
		d.Stop(t, syscall.SIGUSR1)
		out, err := exec.Command(skep, "down", "--data-root", d.DataRoot(), "--exec-root", d.ExecRoot(),
			"--keep-data=false", "--yes").CombinedOutput()
		if err != nil {
			t.Errorf("skep down: %v\n%s", err, out)
		}
		// The last test removes the shared parent.
		for _, cgroup := range []string{"/skep-e2e/" + filepath.Base(dir), "/skep-e2e"} {
			_ = process.RemoveCgroups(cgroup)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return d
}

// Args returns the command line of the daemon, with additional flags.
func (d *Daemon) Args(more ...string) []string {
	if !slices.Contains(more, "--listen-addr") { // tests run at the same time
		more = append([]string{"--listen-addr", d.port, "--advertise-addr", d.port}, more...)
	}
	return append([]string{
		"daemon", "--data-root", d.DataRoot(), "--exec-root", d.ExecRoot(), "-H", "unix://" + d.Socket(),
		"--cgroup-parent", "/skep-e2e/" + filepath.Base(d.Dir),
	}, more...)
}

// Start starts the daemon with additional flags and waits until it is ready.
func (d *Daemon) Start(t *testing.T, more ...string) {
	t.Helper()
	log, err := os.Create(d.Log)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	d.Cmd = exec.Command(d.Program, d.Args(more...)...)
	d.Cmd.Stderr, d.Cmd.SysProcAttr = log, &syscall.SysProcAttr{Setsid: true}
	if err := d.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	d.done = make(chan error, 1)
	go func(cmd *exec.Cmd, done chan error) { done <- cmd.Wait() }(d.Cmd, d.done)
	Eventually(t, 30*time.Second, "the daemon is ready", func() error {
		if data, err := os.ReadFile(d.Log); err != nil || !bytes.Contains(data, []byte("daemon is ready")) {
			return errors.New("it does not say so")
		}
		out, err := Try(t, 5*time.Second, "curl", "-sS", "--unix-socket", d.Socket(), "http://x/_ping")
		if err != nil || out != "OK" {
			return Unexpected(out, err)
		}
		return nil
	})
}

// Stop signals the daemon and checks that it exits without an error.
func (d *Daemon) Stop(t *testing.T, sig syscall.Signal) {
	t.Helper()
	if d.Cmd == nil {
		return
	}
	if err := d.Cmd.Process.Signal(sig); err != nil {
		t.Error(err)
	}
	select {
	case err := <-d.done:
		if sig != syscall.SIGKILL && err != nil {
			t.Errorf("after %s: %v", sig, err)
		}
	case <-time.After(40 * time.Second):
		t.Errorf("the daemon does not exit on %s", sig)
		_ = d.Cmd.Process.Kill()
		<-d.done
	}
	d.Cmd = nil
}

// Docker runs the docker client against the daemon and returns its trimmed output. It fails the test on any error.
func (d *Daemon) Docker(t *testing.T, args ...string) string {
	t.Helper()
	return strings.TrimSpace(Run(t, "docker", append([]string{"-H", "unix://" + d.Socket()}, args...)...))
}

// WantPIDs waits for n running containers and returns their IDs, PIDs and start times.
func (d *Daemon) WantPIDs(t *testing.T, n int) string {
	t.Helper()
	var out string
	Eventually(t, 40*time.Second, fmt.Sprintf("%d containers run", n), func() error {
		ids := strings.Fields(d.Docker(t, "ps", "-q", "--no-trunc"))
		if len(ids) != n {
			return fmt.Errorf("%d run:\n%s", len(ids), d.Docker(t, "ps", "-a"))
		}
		slices.Sort(ids)
		out = d.Docker(t, append([]string{"inspect", "--format", "{{.ID}} {{.State.Pid}} {{.State.StartedAt}}"}, ids...)...)
		return nil
	})
	return out
}

// ShimsOf returns the PIDs of the shims whose command line contains socket.
func ShimsOf(socket string) []int {
	var pids []int
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		data, err := os.ReadFile(filepath.Join(dir, "cmdline"))
		if err != nil || !bytes.Contains(data, []byte("containerd-shim")) || !bytes.Contains(data, []byte(socket)) {
			continue
		}
		var pid int
		if _, err := fmt.Sscan(filepath.Base(dir), &pid); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
