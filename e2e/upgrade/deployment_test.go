package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// flightStack has a migration that runs until the file /tmp/open appears in its container.
const flightStack = `
services:
  migrate:
    image: IMAGE
    entrypoint: [sh, -c, 'until [ -e /tmp/open ]; do sleep 1; done']
    deploy: {mode: replicated-job, placement: {constraints: [node.hostname==m1]}}
  web:
    image: IMAGE
    depends_on: {migrate: {condition: service_completed_successfully}}
`

// deploymentScenario has a deployment that waits for its migration throughout the upgrade. That ends it as interrupted.
// The next deployment completes it, and does not run the migration again.
func deploymentScenario(t *testing.T, s *servers) scenario {
	// The client is killed, because an interrupted one would cancel its deployment.
	const startAndLeave = `skep deploy --name flight --resolve-image never --timeout 1h >output 2>&1 &
		for _ in $(seq 60); do grep -q 'flight_migrate: 0/1' output && break; sleep 1; done
		kill -KILL $!; cat output`
	project := s.newProject(t)
	project.Write(t, "compose.yaml", flightStack)
	project.Want(t, withClient(s.old, startAndLeave), "created service flight_migrate")
	var container string
	harness.Eventually(t, time.Minute, "the migration runs", func() error {
		container = s.Docker(t, "m1", "ps", "--format", "{{.Names}}", "--filter", "name=flight_migrate")
		return harness.Contains(container, "flight_migrate")
	})
	repair := func(t *testing.T) {
		harness.Eventually(t, time.Minute, "the deployment is interrupted", func() error {
			out, err := s.Skep(t, "m1", "deployments", "flight", "last")
			if err != nil || !strings.Contains(out, "interrupted") || !strings.Contains(out, "deploy again") {
				return harness.Unexpected(out, err)
			}
			return nil
		})
		project.Want(t, "skep status", "flight")
		project.Want(t, startAndLeave, "unchanged service flight_migrate")
	}
	upgraded := func(t *testing.T) {
		s.Docker(t, "m1", "exec", container, "sh", "-c", ": >/tmp/open")
		harness.Eventually(t, time.Minute, "the deployment has succeeded", func() error {
			out, err := s.Skep(t, "m1", "deployments", "flight", "last")
			if err != nil || !strings.Contains(out, ": deployed after") {
				return harness.Unexpected(out, err)
			}
			return nil
		})
		if tasks := strings.Fields(s.Docker(t, "m1", "service", "ps", "--quiet", "flight_migrate")); len(tasks) != 1 {
			t.Errorf("the migration has had the tasks %q", tasks)
		}
	}
	return scenario{name: "deployment", repair: repair, upgraded: upgraded}
}
