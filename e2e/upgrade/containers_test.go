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
	if err := os.RemoveAll(installed); err != nil {
		t.Fatal(err)
	}
	if now := processes(); now != before {
		t.Errorf("the containers are\n%s\nand were\n%s", now, before)
	}
	if secret := s.ExecInTask(t, "m1", "web", "cat", "/run/secrets/word"); secret != "a secret" {
		t.Errorf("the secret is %q", secret)
	}
	s.ExecInTask(t, "m1", "web", "/bin/testapp", "get", "http://web/")
	if log := s.Docker(t, "m1", "logs", "plain"); !strings.Contains(log, "line ") {
		t.Errorf("the log is %q", log)
	}
	s.Docker(t, "m1", "restart", "plain")
	if file := s.Docker(t, "m1", "exec", "plain", "cat", "/own/file"); file != "kept" {
		t.Errorf("the volume has %q", file)
	}
	s.Docker(t, "m1", "rm", "--force", "plain")
	s.Docker(t, "m1", "service", "rm", "web")
	harness.Eventually(t, time.Minute, "the old containers are gone", func() error {
		if left := s.Docker(t, "m1", "ps", "--all", "--quiet"); left != "" {
			return harness.Unexpected(left, nil)
		}
		return nil
	})
}
