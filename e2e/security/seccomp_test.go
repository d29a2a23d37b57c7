package security

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestSeccompProfile checks that the daemon's profile applies to containers without their own, and is updated by a
// reload.
func TestSeccompProfile(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	profile, config := filepath.Join(d.Dir, "profile.json"), filepath.Join(d.Dir, "daemon.json")
	write := func(file, content string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(config, `{"seccomp-profile": "`+profile+`"}`)
	for _, bad := range []string{"", "{}", "not JSON"} {
		write(profile, bad)
		if out, err := harness.Try(t, 20*time.Second, d.Program, d.Args("--seccomp-profile", profile)...); err == nil ||
			!strings.Contains(out, "a profile in Docker's format") {
			t.Fatalf("the profile %q: %s, %v", bad, out, err)
		}
	}
	write(profile, `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}`)
	d.Start(t, "--config", config)
	archive := filepath.Join(d.Dir, "busybox.tar")
	if err := testimage.WriteBusybox(t.Context(), archive, "busybox:latest"); err != nil {
		t.Fatal(err)
	}
	d.Docker(t, "load", "-i", archive)
	inside := func(options ...string) string {
		script := "grep -o 'Seccomp:.*' /proc/self/status; busybox mkdir /new 2>/dev/null || echo refused"
		return strings.Join(strings.Fields(d.Docker(t, append(append([]string{"run", "--rm"}, options...), "busybox", "sh", "-c", script)...)),
			" ")
	}
	for option, want := range map[string]string{
		"--init": "Seccomp: 2 refused", "--security-opt=seccomp=builtin": "Seccomp: 2", "--privileged": "Seccomp: 0",
	} {
		if got := inside(option); got != want {
			t.Errorf("%s: %q, want %q", option, got, want)
		}
	}
	shown := func(want string) error {
		return harness.Contains(d.Docker(t, "info", "-f", "{{.SecurityOptions}}"), "name=seccomp,profile="+want)
	}
	if err := shown(profile); err != nil {
		t.Error(err)
	}
	write(config, `{"seccomp-profile": "unconfined"}`)
	if err := d.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, 20*time.Second, "the reload", func() error { return shown("unconfined") })
	if got := inside(); got != "Seccomp: 0" {
		t.Errorf("unconfined: %q", got)
	}
}
