package manager

import (
	"strconv"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
)

// The level rises when the last manager knows a newer one, even if some are down, and never falls. Workers do
// not matter.
func TestLevelWaitsForAllManagers(t *testing.T) {
	run(t, 5, func(s *swarm) {
		setLevel := func(i int, level feature.Level) {
			s.editNode(nodeID(i), func(n *api.Node) {
				n.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: strconv.Itoa(int(level))}}
			})
		}
		manager := func(i int, role api.NodeRole) {
			s.editNode(nodeID(i), func(n *api.Node) { n.Spec.DesiredRole = role })
		}
		has := func(when string, want feature.Level) {
			t.Helper()
			s.within(10*time.Second, func(snap *store.Snapshot) string {
				if snap.Level() != want {
					return when + ": the level is " + strconv.Itoa(int(snap.Level()))
				}
				return ""
			})
		}
		for i := range 3 {
			manager(i, api.NodeRole_MANAGER)
		}
		s.lead()
		time.Sleep(time.Second)
		has("no manager reports a level", feature.LevelBase)
		setLevel(0, feature.LevelNewest)
		setLevel(1, feature.LevelNewest+1) // newer than this leader
		s.editNode(nodeID(2), func(n *api.Node) { n.Status.State = api.NodeStatus_DOWN })
		time.Sleep(time.Second)
		has("one is old and away", feature.LevelBase)
		manager(2, api.NodeRole_WORKER)
		has("it is no manager any more", feature.LevelNewest)
		setLevel(0, feature.LevelBase)
		time.Sleep(time.Second)
		has("a manager was put back", feature.LevelNewest)
	})
}
