package security

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestRevokedExec changes an operator's permissions during an exec, on the manager's own node and on another.
func TestRevokedExec(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	p, dir := s.NewProject(t, "shop", ""), t.TempDir()
	policy := func(shop, blog string) {
		t.Helper()
		p.Write(t, "policy.yaml", "version: 1\nteams:\n  - {name: shop, stacks: ["+shop+"]}\n  - {name: blog, stacks: ["+blog+"]}\n")
		p.Must(t, "", "policy apply policy.yaml")
	}
	policy("shop, pay, old", "blog")
	file := filepath.Join(dir, "context")
	p.Must(t, "", "user add anna --role operator --team shop -o "+file)
	harness.Run(t, "docker", "--config", dir, "context", "import", "anna", file)
	for service, node := range map[string]string{"shop_web": "m1", "pay_web": "w1", "old_web": "m1"} {
		s.CreateService(t, "m1", service, []string{"--constraint", "node.hostname==" + node}, "pause")
		s.WantRunning(t, "m1", service, 1, time.Minute)
	}
	commands := func(service string, want int) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, "the processes of "+service, func() error {
			if out := s.Docker(t, "m1", "top", service+".1"); strings.Count(out, "pause") != want+1 {
				return errors.New(out)
			}
			return nil
		})
	}
	ended := make(chan error, 3)
	attach := func(service string) {
		t.Helper()
		go func() {
			_, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "m1", "--", "env", "-u", "DOCKER_HOST",
				"NO_PROXY=*", "docker", "--config", dir, "--context", "anna", "exec", service+".1", "/bin/testapp", "pause")
			ended <- err
		}()
		commands(service, 1)
	}
	wantCut := func() {
		t.Helper()
		select {
		case err := <-ended:
			if err == nil {
				t.Error("docker exec has exited with 0")
			}
		case <-time.After(20 * time.Second):
			t.Fatal("docker exec is still attached")
		}
	}
	attach("pay_web")
	policy("shop, old", "blog, pay")
	wantCut()
	commands("pay_web", 0)

	policy("shop, pay, old", "blog")
	attach("shop_web")
	attach("old_web")
	policy("shop, pay", "blog, old")
	wantCut()
	wantCut()
	commands("old_web", 0)
	commands("shop_web", 1) // which anna may still start

	attach("pay_web")
	p.Must(t, "", "user rm anna")
	wantCut()
	commands("pay_web", 0)
}
