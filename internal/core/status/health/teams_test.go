package health_test

import (
	"crypto/rand"
	"errors"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestTasksOnNodesOfOtherTeams(t *testing.T) {
	for _, c := range []struct {
		nodes    string
		volume   bool
		problems []string
	}{
		{"node.id==n1", true, nil},
		{"node.id==n2", false, nil},
		{"node.id==n2", true, []string{"team-nodes: service shop_db: team shop may not use node"}},
		{"node.id==none", false, []string{"team-nodes: service shop_db: team shop may use no node"}},
	} {
		w := newWorld(t, func(s *api.ServiceSpec) {
			s.Annotations.Name = "shop_db"
			if c.volume {
				s.Task.GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_data", Target: "/data"}}
			}
		})
		w.add(0, 1, "n1", running, running)
		tx := store.Begin(w.state, w.state.Index()+1, at(0))
		policy := &skepv1.SwarmPolicy{Teams: []*skepv1.Team{{Name: "shop", Stacks: []string{"shop"}, Nodes: []string{c.nodes}}}}
		if err := errors.Join(tx.SetPolicy(rand.Reader, policy)); err != nil {
			t.Fatal(err)
		}
		w.state = tx.Commit(w.state.Index() + 1)
		w.want(1, health.Healthy, c.problems...)
	}
}
