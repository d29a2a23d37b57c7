package failover

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestPostgresReplacement loses a node of examples/postgres-ha for good, and follows the README to replace it with w1.
func TestPostgresReplacement(t *testing.T) {
	harness.SkipUnlessFull(t)
	for role, heading := range map[string]string{"primary": "Replacing a server", "monitor": "Replacing the monitor"} {
		t.Run(role, func(t *testing.T) {
			c := newCluster(t)
			c.step(t, "Replace", failoverLimit, func(t *testing.T) {
				lost := c.member(t, role)
				node := c.nodeOf(t, lost)
				if role == "primary" {
					c.Replacer = strings.NewReplacer("db2", lost)
				}
				kill(t, c.Swarm, node)
				c.Nodes[0].Socket = c.Node(t, otherManager(c.Swarm, node)).Socket // commands go to m1, which may be the lost one
				c.WantProblem(t, "m1", failoverLimit, node, "down")
				wantSuccesses(t, c.client.successes)
				c.Sh(t, "skep nodes rm --yes "+node+"; skep nodes promote w1")
				c.Follow(t, heading)
			})
		})
	}
}
