package upgrade

import (
	"strings"
	"testing"
	"time"
)

// fencedScenario runs a fenced task on every node. Neither an election nor the migration may outlast their leases.
func fencedScenario(t *testing.T, s *servers) scenario {
	s.CreateService(t, "m1", "fenced", strings.Fields("--quiet --label skep.fence=true --replicas 5 --replicas-max-per-node 1"))
	tasks := taskIDs(t, s.Swarm, "fenced")
	return scenario{name: "fenced", upgraded: func(t *testing.T) {
		s.WantRunning(t, "m1", "fenced", len(s.Nodes), time.Second)
		wantSameTasks(t, s.Swarm, tasks, "fenced")
	}}
}
