package services

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestMemory checks the OOM scores of tasks, and how a kill at a task's limit is reported. TestDebian13 in e2e/machines
// lets a whole node run out of memory.
func TestMemory(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", `
x-s: &s {image: IMAGE, entrypoint: [/bin/busybox, sh, -c], command: [/bin/busybox sleep 9999], stop_signal: SIGKILL}
services:
  web: {<<: *s}
  db: {<<: *s, volumes: ["data:/data"]}
  chosen: {<<: *s, volumes: ["own:/data"], oom_score_adj: 700}
  within: {<<: *s, deploy: {resources: {reservations: {memory: 64M}}}}
  above:
    <<: *s
    command: ["/bin/busybox dd if=/dev/zero bs=30M count=1 | /bin/busybox sleep 9999"]
    deploy: {resources: {reservations: {memory: 8M}}}
volumes: {data: {}, own: {}}
`)
	p.Must(t, "", harness.DeployAndWait)
	for service, score := range map[string]string{"web": "300", "db": "1", "chosen": "700", "within": "1", "above": "300"} {
		p.WantFiles(t, service, score+"\n", "/proc/1/oom_score_adj")
	}

	s.Docker(t, "m1", "service", "create", "--detach", "--name", "leak", "--limit-memory", "32m", "--restart-condition", "none",
		"--entrypoint", "/bin/busybox", testimage.V1, "dd", "if=/dev/zero", "of=/dev/null", "bs=200M", "count=1")
	harness.Eventually(t, time.Minute, "status notes the kill", func() error {
		out, err := p.Skep(t, "", "status", "--json")
		if !strings.Contains(out, "service leak: 1 task was killed") || !strings.Contains(out, "out of memory (limit 32 MiB). Raise") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	p.Must(t, "", "events leak", "out of memory (limit 32 MiB)")
}
