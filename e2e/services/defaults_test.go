package services

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// testDefaults sets stricter security defaults for one stack. New tasks get them, running tasks continue, and a
// service can opt out with a label.
func testDefaults(t *testing.T, s *harness.Swarm, m string) {
	skep := func(args ...string) string {
		t.Helper()
		return harness.Run(t, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, m).Socket}, args...)...)
	}
	create := func(name string, flags ...string) {
		t.Helper()
		s.Docker(t, m, append(append([]string{"service", "create", "--name", name}, flags...), testimage.V1)...)
	}
	inside := func(service, script string) string {
		t.Helper()
		one := s.WantRunning(t, m, service, 1, 30*time.Second)[0]
		container := s.Docker(t, one.Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+one.ID)
		return strings.Join(strings.Fields(s.ExecIn(t, one.Node, container, "/bin/busybox", "sh", "-c", script)), " ")
	}
	const facts = "grep -E 'CapBnd|NoNewPrivs' /proc/self/status | busybox awk '{print $2}'; touch /new 2>/dev/null && echo writable ||" +
		" echo read-only; touch /tmp/new && echo tmp"
	const usual, hardened = "00000000a80425fb 0 writable tmp", "0000000000000000 1 read-only tmp"

	create("firm_web")
	defer s.Docker(t, m, "service", "rm", "firm_web")
	before := s.WantRunning(t, m, "firm_web", 1, 30*time.Second)[0]
	set := []string{"defaults", "set", "no-new-privileges", "read-only", "cap-drop=ALL", "--stack", "firm"}
	if out := skep(append(set, "--dry-run")...); !strings.Contains(out, "firm_web") || strings.Contains(skep("defaults", "ls"), "firm") {
		t.Errorf("the dry run printed\n%s\nand the result is\n%s", out, skep("defaults", "ls"))
	}
	skep(set...)
	defer skep("defaults", "rm", "all", "--stack", "firm")
	if out := skep("defaults", "ls"); !strings.Contains(out, "0/1") || !strings.Contains(out, "skep restart firm_web") {
		t.Errorf("with an existing task:\n%s", out)
	}
	if got := inside("firm_web", facts); got != usual {
		t.Errorf("the existing task has %q", got)
	}
	if now := s.WantRunning(t, m, "firm_web", 1, 10*time.Second)[0]; now.ID != before.ID {
		t.Errorf("task %s became %s when the default was set", before.ID, now.ID)
	}
	s.Docker(t, m, "service", "update", "--force", "--quiet", "firm_web")
	if got := inside("firm_web", facts); got != hardened {
		t.Errorf("the next task has %q", got)
	}
	if out := s.Docker(t, m, "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.ReadOnly}}", "firm_web"); out != "true" {
		t.Errorf("docker service inspect shows read-only: %s", out)
	}
	create("firm_db", "--label", "skep.no-default=all")
	defer s.Docker(t, m, "service", "rm", "firm_db")
	if got := inside("firm_db", facts); got != usual {
		t.Errorf("a service without defaults has %q", got)
	}
}
