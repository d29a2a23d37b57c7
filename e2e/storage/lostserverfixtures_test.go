package storage

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// lostSwarm is a swarm that a test loses and recovers. Its scripts run in a directory that outlasts it.
type lostSwarm struct{ *harness.Example }

func newLostSwarm(t *testing.T, workers int) lostSwarm {
	t.Helper()
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic")
	return lostSwarm{&harness.Example{Swarm: harness.NewSwarm(t, 1, workers), Dir: t.TempDir()}}
}

// want runs a script that must succeed, and print something that matches each expression.
func (s lostSwarm) want(t *testing.T, script string, patterns ...string) {
	t.Helper()
	matchAll(t, s.Sh(t, script), patterns)
}

// wantFailure is want for a script that must fail.
func (s lostSwarm) wantFailure(t *testing.T, script string, patterns ...string) {
	t.Helper()
	out, err := s.Try(t, script)
	if err == nil {
		t.Fatal("the script has succeeded")
	}
	matchAll(t, out, patterns)
}

func matchAll(t *testing.T, out string, patterns []string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).MatchString(out) {
			t.Fatalf("the output lacks %q", pattern)
		}
	}
}

// eventually repeats a script until it succeeds.
func (s lostSwarm) eventually(t *testing.T, script string) {
	t.Helper()
	s.Sh(t, fmt.Sprintf("for i in {1..120}; do if { %s\n} >/dev/null 2>&1; then exit 0; fi; sleep 1; done; %[1]s", script))
}

// lose deletes some nodes with all their data. It then starts empty nodes in their places, which are in no
// swarm. whileOff may be nil.
func (s lostSwarm) lose(t *testing.T, nodes []string, whileOff func()) {
	t.Helper()
	for _, node := range nodes {
		s.Dev(t, "kill", node, "--containers")
		harness.Run(t, "find", filepath.Join(s.Node(t, node).Dir, "data"), "-mindepth", "1", "-delete")
	}
	if whileOff != nil {
		whileOff()
	}
	for _, node := range nodes {
		s.Dev(t, "start", node)
	}
	s.Refresh(t)
}

// laptop starts an SSH server for m1, and returns the beginning of a script that reaches it only that way, and has no restic.
func (s lostSwarm) laptop(t *testing.T, host *harness.ExternalHost) string {
	t.Helper()
	needPrograms(t, "ssh", "sshd")
	sshd, _ := exec.LookPath("sshd")
	ssh, _ := exec.LookPath("ssh")
	dir, skep := t.TempDir(), harness.SkepBinary(t)
	harness.Run(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", dir+"/key")
	for name, text := range map[string]string{
		"known_hosts": host.Addr.String() + " " + harness.Run(t, "cat", dir+"/key.pub"),
		"sshd_config": fmt.Sprintf("ListenAddress %s\nHostKey %s/key\nAuthorizedKeysFile %[2]s/key.pub\nStrictModes no\nPidFile none\n"+
			"ForceCommand %s -H unix://%s system dial-stdio", host.Addr, dir, skep, s.Node(t, "m1").Socket),
		"ssh": fmt.Sprintf("#!/bin/sh\nexec %s -F none -o UserKnownHostsFile=%s/known_hosts -i %[2]s/key \"$@\"", ssh, dir),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	host.Start(t, "sshd", "sh", "-c", `mkdir -p /run/sshd && exec "$0" -D -f "$1"`, sshd, dir+"/sshd_config")
	prefix := fmt.Sprintf(`skep() { nsenter --net=%s env -u DOCKER_HOST PATH=%s SKEP_HOST=ssh://root@%s %s "$@"; }; `, host.NetNS, dir, host.Addr, skep)
	harness.Eventually(t, time.Minute, "the laptop reaches the server", func() error {
		_, err := s.Try(t, prefix+"skep nodes")
		return err
	})
	return prefix
}
