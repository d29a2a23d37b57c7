package storage

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/platform/process"
)

// TestManagedPlugin takes a log and secret plugin through all of `docker plugin` on one node.
func TestManagedPlugin(t *testing.T) {
	t.Parallel()
	const m, v1, v2 = "m1", pluginRegistry + "/logs:1", pluginRegistry + "/logs:2"
	s, out := harness.NewSwarm(t, 1, 0), t.TempDir()
	s.LoadImages(t)
	servePluginRegistry(t, s)
	dir := logPluginContext(t, out)
	for _, ref := range []string{v1, v2} {
		s.Docker(t, m, "plugin", "create", ref, dir)
		s.Docker(t, m, "plugin", "push", ref)
		s.Docker(t, m, "plugin", "rm", ref)
	}
	s.WantRefused(t, m, "no log driver named 'logs' is registered", "run", "--log-driver", "logs", testimage.V1, "exit", "0")
	s.Docker(t, m, "plugin", "install", "--grant-all-permissions", "--alias", "logs", "--disable", v1, "PREFIX=mine-", "CRASH=1")
	s.WantRefused(t, m, "it exited; see", "plugin", "enable", "logs")
	s.WantRefused(t, m, `"out.source" is not settable`, "plugin", "set", "logs", "out.source=/")
	s.Docker(t, m, "plugin", "set", "logs", "CRASH=")
	s.Docker(t, m, "plugin", "upgrade", "--grant-all-permissions", "--skip-remote-check", "logs", v2)
	s.Docker(t, m, "plugin", "enable", "logs")
	if got := s.Docker(t, m, "plugin", "ls", "--format", "{{.Name}} {{.PluginReference}} {{.Enabled}}"); got != "logs:latest "+v2+" true" {
		t.Errorf("plugins: %s", got)
	}
	if got := s.Docker(t, m, "info", "--format", "{{.Plugins.Log}}"); !strings.Contains(got, "logs:latest") {
		t.Errorf("log drivers: %s", got)
	}
	until := strconv.FormatInt(time.Now().Unix()+1, 10)
	events := s.Docker(t, m, "events", "--since", "1h", "--until", until, "--filter", "plugin=logs:latest", "--format", "{{.Action}}")
	if !slices.Equal(strings.Fields(events), []string{"pull", "pull", "enable"}) {
		t.Errorf("events: %q", events)
	}

	// The upgrade has kept the setting.
	s.Docker(t, m, "secret", "create", "--driver", "logs", "key")
	s.CreateService(t, m, "app", []string{"--secret", "key", "--log-driver", "logs", "--log-opt", "cache-max-size=5m", "--quiet"})
	if got := s.ExecInTask(t, m, "app", "cat", "/run/secrets/key"); got != "mine-key" {
		t.Errorf("the secret reads %q", got)
	}
	s.Docker(t, m, "service", "rm", "app")

	sh := func(name string, flags ...string) []string {
		return append([]string{"run", "--name", name, "--log-driver", "logs", "--entrypoint", "sh"}, flags...)
	}
	s.Docker(t, m, sh("short", "--rm", testimage.V1, "-c", "echo only")...)
	wantFileText(t, out+"/short", "stdout only\n")

	// A log continues after a restart of the daemon, which the plugin outlives, and after one of the plugin.
	s.Docker(t, m, sh("long", "-d", testimage.V1, "-c", "echo one; while :; do sleep 1; done")...)
	say := func(text string) { s.Docker(t, m, "exec", "long", "sh", "-c", "echo "+text+" >/proc/1/fd/2") }
	wantFileText(t, out+"/long", "stdout one\n")
	s.WantRefused(t, m, "in use by container long", "plugin", "disable", "logs")
	pid := pluginPID(t, s, m)
	restartDaemon(t, s, m)
	if now := pluginPID(t, s, m); now != pid || pid == "" {
		t.Errorf("the plugin was process %q and is %q", pid, now)
	}
	say("two")
	wantFileText(t, out+"/long", "stdout one\nstderr two\n")
	harness.Run(t, "kill", "-KILL", pid)
	say("three")
	wantFileText(t, out+"/long", "stdout one\nstderr two\nstderr three\n")
	if got := s.Docker(t, m, "logs", "long"); !strings.Contains(got, "one") {
		t.Errorf("docker logs: %q", got)
	}

	// A plugin that never reads delays neither the container nor its removal.
	s.Docker(t, m, sh("deaf", "--log-opt", "deaf=1", testimage.V1, "-c", "busybox seq 100000")...)
	begin := time.Now()
	s.Docker(t, m, "rm", "deaf")
	took := time.Since(begin)
	if t.Logf("docker rm took %v", took); took > 1900*time.Millisecond {
		t.Error("docker rm waited for the plugin")
	}

	wantUnsignedRefused(t, s, v1)

	// After a power loss the plugin starts again. One that cannot is a problem of the node.
	restartDaemon(t, s, m, "--containers")
	if now := pluginPID(t, s, m); now == "" {
		t.Fatal("the plugin does not run after a reboot")
	}
	if err := os.RemoveAll(out); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "kill", "-KILL", pluginPID(t, s, m))
	s.WantProblem(t, m, time.Minute, "plugin logs:latest is enabled but not running")
	s.Docker(t, m, "plugin", "rm", "--force", "logs")
	if got := s.Docker(t, m, "plugin", "ls", "-q"); got != "" {
		t.Errorf("plugins: %s", got)
	}
}

// wantUnsignedRefused checks that a signature rule binds both ways to install a plugin.
func wantUnsignedRefused(t *testing.T, s *harness.Swarm, ref string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "cosign.pub")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"allow", "plugins"}, {"trust", "add", pluginRegistry + "/*", "--key", file}} {
		if _, err := s.Skep(t, "m1", args...); err != nil {
			t.Fatal(err)
		}
	}
	s.WantRefused(t, "m1", "signature", "plugin", "install", "--grant-all-permissions", ref)
	if out, err := s.Skep(t, "m1", "plugin", "add", "--yes", ref); err == nil || !strings.Contains(err.Error(), "signature") {
		t.Errorf("skep plugin add: %s, %v", out, err)
	}
}

// TestLegacyVolumePlugin uses rclone, started by hand, as a volume plugin.
func TestLegacyVolumePlugin(t *testing.T) {
	t.Parallel()
	needRclone(t)
	const m = "m1"
	s, backend, base := harness.NewSwarm(t, 1, 0), t.TempDir(), t.TempDir()
	s.LoadImages(t)
	socket := filepath.Join(s.PluginDir(t, m), "rclone.sock")
	rclone := exec.CommandContext(t.Context(), "rclone", "serve", "docker", "--config", "", "--socket-addr", socket, "--no-spec",
		"--base-dir", base+"/mnt", "--cache-dir", base)
	if err := rclone.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = rclone.Wait() // the test's context has killed it
		if err := process.UnmountBelow(base); err != nil {
			t.Error(err)
		}
	})
	signal := func(sig syscall.Signal) {
		if err := rclone.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
	}
	mounted := func(want bool) {
		t.Helper()
		harness.Eventually(t, time.Minute, "the mount of rclone comes or goes", func() error {
			table, err := os.ReadFile("/proc/self/mountinfo")
			if err != nil {
				return err
			}
			if strings.Contains(string(table), base+"/mnt/far ") != want {
				return errors.New("it has not")
			}
			return nil
		})
	}
	harness.Eventually(t, time.Minute, "rclone is found", func() error {
		return harness.Contains(s.Docker(t, m, "info", "--format", "{{.Plugins.Volume}}"), "rclone")
	})
	sh := func(volume, script string, flags ...string) []string {
		return append(append([]string{"run", "-v", volume + ":/data", "--entrypoint", "sh"}, flags...), testimage.V1, "-c", script)
	}
	s.WantRefused(t, m, `plugin "nosuch" not found`, "volume", "create", "-d", "nosuch", "far")
	s.Docker(t, m, "volume", "create", "-d", "rclone", "-o", "remote="+backend, "far")
	s.WantRefused(t, m, "exists already with the driver rclone", "volume", "create", "-d", "local", "far")
	s.Docker(t, m, sh("far", "echo first >/data/f", "--rm")...)
	wantFileText(t, backend+"/f", "first\n")
	mounted(false)

	// A container that ends while the daemon is down leaves nothing mounted.
	s.Docker(t, m, sh("far", "sleep 1000", "-d", "--name", "holder")...)
	mounted(true)
	s.WantRefused(t, m, "volume is in use", "volume", "rm", "far")
	pid := s.Docker(t, m, "inspect", "--format", "{{.State.Pid}}", "holder")
	s.Dev(t, "kill", m)
	harness.Run(t, "kill", "-KILL", pid)
	s.Dev(t, "start", m)
	mounted(false)
	s.Docker(t, m, "rm", "holder")

	// While the plugin hangs, its volume is not replaced by a local one, and others work.
	signal(syscall.SIGSTOP)
	s.CreateService(t, m, "waits", []string{"--detach", "--mount", "source=far,target=/data"})
	s.Docker(t, m, sh("near", "true", "--rm")...)
	if got := s.Docker(t, m, "volume", "ls", "--format", "{{.Name}} {{.Driver}}"); got != "far rclone\nnear local" {
		t.Errorf("volumes: %q", got)
	}
	harness.Eventually(t, time.Minute, "the task says why it waits", func() error {
		return harness.Contains(s.Docker(t, m, "service", "ps", "--no-trunc", "waits"), "plugin rclone has not mounted it yet")
	})
	s.WantProblem(t, m, time.Minute, "plugin rclone does not respond")
	signal(syscall.SIGCONT)
	if got := s.ExecInTask(t, m, "waits", "cat", "/data/f"); got != "first" {
		t.Errorf("the task reads %q", got)
	}
	s.Docker(t, m, "service", "rm", "waits")
	s.Docker(t, m, "volume", "prune", "-f")
	harness.Eventually(t, time.Minute, "the volume is removed", func() error {
		_, err := s.TryDocker(t, time.Minute, m, "volume", "rm", "far")
		return err
	})
	mounted(false)
	wantFileText(t, backend+"/f", "first\n")
}
