package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestUpgradeKeepsContainers upgrades a single node of the first release. Its containers keep running, and the usual
// commands work on them after the old programs were removed.
func TestUpgradeKeepsContainers(t *testing.T) {
	harness.SkipUnlessFull(t)
	installed := filepath.Join(t.TempDir(), "old")
	harness.Run(t, "cp", "-r", filepath.Dir(harness.ProgramAt(t, release01)), installed)
	s := newSwarm(t, filepath.Join(installed, "skep"), 1, 0)
	s.LoadImages(t)
	s.Pipe(t, "m1", "a secret", "secret", "create", "word", "-")
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "back")
	s.CreateService(t, "m1", "web", strings.Fields("--quiet --network back --secret word"), "serve")
	s.Docker(t, "m1", "run", "--detach", "--name", "plain", "--volume", "own:/own", testimage.V1, "log")
	s.Docker(t, "m1", "exec", "plain", "sh", "-c", "echo kept >/own/file")
	processes := func() string {
		ids := strings.Fields(s.Docker(t, "m1", "ps", "--quiet"))
		return s.Docker(t, "m1", append([]string{"inspect", "--format", "{{.Name}} {{.State.Pid}}"}, ids...)...)
	}
	before := processes()

	s.upgradeTogether(t)
	err := os.RemoveAll(installed)
	if err != nil {
		t.Fatal(err)
	}
	now := processes()
	if now != before {
		t.Errorf("the containers are\n%s\nand were\n%s", now, before)
	}
	secret := s.ExecInTask(t, "m1", "web", "cat", "/run/secrets/word")
	if secret != "a secret" {
		t.Errorf("the secret is %q", secret)
	}
	s.ExecInTask(t, "m1", "web", "/bin/testapp", "get", "http://web/")
	log := s.Docker(t, "m1", "logs", "plain")
	if !strings.Contains(log, "line ") {
		t.Errorf("the log is %q", log)
	}
	s.Docker(t, "m1", "restart", "plain")
	file := s.Docker(t, "m1", "exec", "plain", "cat", "/own/file")
	if file != "kept" {
		t.Errorf("the volume has %q", file)
	}
	s.Docker(t, "m1", "rm", "--force", "plain")
	s.Docker(t, "m1", "service", "rm", "web")
	harness.Eventually(t, time.Minute, "the old containers are gone", func() error {
		left := s.Docker(t, "m1", "ps", "--all", "--quiet")
		if left != "" {
			return harness.Unexpected(left, nil)
		}
		return nil
	})
}
