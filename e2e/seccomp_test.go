package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestSeccompProfile: the daemon's profile confines containers that name none, and follows a reload.
func TestSeccompProfile(t *testing.T) {
	t.Parallel()
	d := newDaemon(t)
	profile, config := filepath.Join(d.dir, "profile.json"), filepath.Join(d.dir, "daemon.json")
	write := func(file, content string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(config, `{"seccomp-profile": "`+profile+`"}`)
	for _, bad := range []string{"", "{}", "not JSON"} {
		write(profile, bad)
		if out, err := try(t, 20*time.Second, d.program, d.args("--seccomp-profile", profile)...); err == nil || !strings.Contains(out+text(err), "a profile in Docker's format") {
			t.Fatalf("the profile %q: %s, %v", bad, out, err)
		}
	}
	write(profile, `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]}`)
	d.start(t, "--config", config)
	archive := filepath.Join(d.dir, "busybox.tar")
	if err := testimage.WriteBusybox(t.Context(), archive, "busybox:latest"); err != nil {
		t.Fatal(err)
	}
	d.docker(t, "load", "-i", archive)
	inside := func(options ...string) string {
		script := "grep -o 'Seccomp:.*' /proc/self/status; busybox mkdir /new 2>/dev/null || echo refused"
		return strings.Join(strings.Fields(d.docker(t, append(append([]string{"run", "--rm"}, options...), "busybox", "sh", "-c", script)...)), " ")
	}
	for option, want := range map[string]string{"--init": "Seccomp: 2 refused", "--security-opt=seccomp=builtin": "Seccomp: 2", "--privileged": "Seccomp: 0"} {
		if got := inside(option); got != want {
			t.Errorf("%s: %q, want %q", option, got, want)
		}
	}
	shown := func(want string) string {
		return missing(d.docker(t, "info", "-f", "{{.SecurityOptions}}"), "name=seccomp,profile="+want)
	}
	if problem := shown(profile); problem != "" {
		t.Error(problem)
	}
	write(config, `{"seccomp-profile": "unconfined"}`)
	if err := d.cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	eventually(t, 20*time.Second, "the reload", func() string { return shown("unconfined") })
	if got := inside(); got != "Seccomp: 0" {
		t.Errorf("unconfined: %q", got)
	}
}
