package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const billingStack = `
services:
  web:
    image: IMAGE
    environment: [PASSWORD, RELEASE=1]
    deploy: {update_config: {monitor: 100ms}, labels: {skep.secret.env: PASSWORD}}
`

// gitScenario has a stack that follows a branch, with a secret variable. The upgrade does not deploy it again, and the
// next push does.
func gitScenario(t *testing.T, s *servers) scenario {
	forge := s.newProject(t)
	url, credentials := forge.ServeHTTPS(t)
	first := forge.Push(t, "First release", "compose.yaml", billingStack)
	forge.Sh(t, withClient(s.old, "skep env set billing PASSWORD=stored; skep git add billing --every 10s "+url+credentials))
	tasks := taskIDs(t, s.Swarm, "billing_web")

	return scenario{name: "git", upgraded: func(t *testing.T) {
		forge.Want(t, "skep git sync billing", "runs "+first)
		wantSameTasks(t, s.Swarm, tasks, "billing_web")

		second := forge.Push(t, "Second release", "compose.yaml", strings.Replace(billingStack, "RELEASE=1", "RELEASE=2", 1))
		harness.Eventually(t, 2*time.Minute, "the push is deployed", func() error {
			out, err := s.Skep(t, "m1", "git", "ls", "billing")
			if err != nil {
				return err
			}
			return harness.Contains(strings.Join(strings.Fields(out), " "), "Running: "+second)
		})
		forge.Want(t, "skep exec billing_web sh -c 'echo $RELEASE $PASSWORD'", "2 stored")
	}}
}
