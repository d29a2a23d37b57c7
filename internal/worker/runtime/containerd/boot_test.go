package containerd_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// finding returns why one of the engine's checks fails, or "".
func (b *bench) finding(t *testing.T, name string) string {
	t.Helper()
	for _, c := range b.Checks() {
		if c.Name != name {
			continue
		}
		if err := c.Probe(t.Context()); err != nil {
			return err.Error()
		}
	}
	return ""
}

// ownRuntimes leaves PATH with only a directory for OCI runtimes, and returns functions that change it.
func ownRuntimes(t *testing.T) (dir string, install, uninstall func(name string)) {
	t.Helper()
	programs := map[string][]byte{}
	for _, name := range []string{"crun", "runc"} {
		path, err := exec.LookPath(name)
		if err == nil {
			programs[name], err = os.ReadFile(path)
		}
		if err != nil {
			t.Skipf("needs %s", name)
		}
	}
	dir = t.TempDir()
	t.Setenv("PATH", dir)
	install = func(name string) {
		if err := os.WriteFile(filepath.Join(dir, name), programs[name], 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return dir, install, func(name string) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

// The engine opens without an OCI runtime, uses whichever is installed, and keeps managing the containers of one that is
// uninstalled.
func TestRuntimesComeAndGo(t *testing.T) {
	slow.Skip(t)
	_, install, uninstall := ownRuntimes(t)
	b := newBench(t, nil).withBusybox(t)
	id := b.create(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	const none = "no OCI runtime works"
	if err := b.Start(t.Context(), id); err == nil || !strings.Contains(err.Error(), none) || !strings.Contains(b.finding(t, "runtime"), none) {
		t.Fatalf("start without a runtime: %v; the check says %q", err, b.finding(t, "runtime"))
	}
	for _, change := range [][2]string{{"runc", "crun"}, {"crun", "runc"}} {
		old, next := change[0], change[1]
		if old == "runc" {
			install(old)
		}
		until(t, "the runtime is found", func() bool { return b.finding(t, "runtime") == "" })
		if err := b.Start(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		uninstall(old)
		install(next)
		x, err := b.ExecCreate(t.Context(), id, &container.ExecCreateRequest{Cmd: []string{"true"}})
		if err == nil {
			err = b.ExecStart(t.Context(), x, runtime.Stdio{})
		}
		if err := errors.Join(err, b.Stop(t.Context(), id, "", new(time.Duration))); err != nil {
			t.Errorf("exec and stop without %s: %v", old, err)
		}
		b.output(t, "true", container.Config{}, container.HostConfig{})
		info, err := b.Info(t.Context())
		if err != nil || info.RuntimeName != next || strings.Contains(strings.Join(info.Warnings, " "), "OCI runtime") {
			t.Errorf("runtime %s, warnings %q, %v", info.RuntimeName, info.Warnings, err)
		}
	}
}

// A runtime that cannot delete a container neither keeps its exit from being recorded, nor blocks Unseal, for which the
// swarm's roles once waited.
func TestBrokenRuntimeBlocksNothing(t *testing.T) {
	slow.Skip(t)
	dir, install, _ := ownRuntimes(t)
	install("runc")
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	if err := errors.Join(os.WriteFile(dir+"/next", []byte("#!/bin/sh\necho >"+dir+"/used; exit 1\n"), 0o700), os.Rename(dir+"/next", dir+"/runc"),
		unix.Kill(b.state(t, id).Pid, unix.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	until(t, "the runtime is run", func() bool { _, err := os.Stat(dir + "/used"); return err == nil })
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if err := b.Unseal(ctx, &someKeys{keys: [][]byte{make([]byte, 32)}}); err != nil {
		t.Error(err)
	}
	if code := b.wait(t, id); code != 137 {
		t.Errorf("exit code %d", code)
	}
	install("runc")
}

// After a reboot, the engine opens although containerd does not start. It reports that, and that its containers have ended.
func TestContainerdDoesNotStart(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	id := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	retried := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}},
		&container.HostConfig{RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyOnFailure, MaximumRetryCount: 1}})
	pid, retriedPID := b.state(t, id).Pid, b.state(t, retried).Pid
	b.cutPower(t)
	killAll(t, b.cfg.Root)
	b.edit(t, id, func(record map[string]any) { record["BootID"] = "another" })
	b.edit(t, retried, func(record map[string]any) { record["BootID"] = "another" })
	leftover := filepath.Join(b.cfg.Root, "plugins", "tmp-old")
	if err := errors.Join(unix.Kill(retriedPID, unix.SIGKILL), os.MkdirAll(leftover, 0o700)); err != nil {
		t.Fatal(err)
	}
	inTheWay := filepath.Join(b.cfg.Root, "containerd/config.toml")
	if err := errors.Join(unix.Kill(pid, unix.SIGKILL), os.Remove(inTheWay), os.Mkdir(inTheWay, 0o700)); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if s, why := b.state(t, id), b.finding(t, "containerd"); s.Running || s.Error != lifecycle.NodeRestarted || !strings.Contains(why, inTheWay) {
		t.Errorf("container %+v; the check says %q", s, why)
	}
	if _, err := os.Stat(leftover); err == nil {
		t.Error("the plugins were not resumed")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second) // in which a restart is due
	defer cancel()
	_, load := b.Load(ctx, strings.NewReader(""))
	_, imported := b.ImportImage(ctx, strings.NewReader(""), runtime.NewImage{})
	_, commit := b.Commit(ctx, id, false, runtime.NewImage{})
	build := b.Build(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/build", nil), "/build")
	for what, err := range map[string]error{"load": load, "import": imported, "commit": commit, "build": build} {
		if err == nil || !strings.Contains(err.Error(), "the container runtime is not available") {
			t.Errorf("%s before the boot: %v", what, err)
		}
	}
	if err := os.Remove(inTheWay); err != nil {
		t.Fatal(err)
	}
	until(t, "on-failure:1 has its attempt", func() bool { return b.state(t, retried).Status == container.StateRunning })
	until(t, "containerd runs", func() bool { return b.finding(t, "containerd") == "" })
	if err := b.Start(t.Context(), id); err != nil {
		t.Error(err)
	}
}

// The engine opens although containerd hangs, and takes its containers over once it answers.
func TestContainerdHangsAtStart(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	id, pid := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil), b.containerdPID(t)
	b.stop()
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	b.start(t)
	if s, why := b.state(t, id), b.finding(t, "containerd"); !s.Running || why != "containerd does not answer" {
		t.Errorf("container %+v; the check says %q", s, why)
	}
	if err := errors.Join(unix.Kill(pid, unix.SIGCONT), b.Stop(t.Context(), id, "", new(time.Duration))); err != nil {
		t.Error(err)
	}
}
