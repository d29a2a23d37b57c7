package dockerapi

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// olderSwarm is a manager of which only the state is known.
type olderSwarm struct {
	cluster.Manager

	state *replica.Memory
}

func (f olderSwarm) Follow() (*replica.Cursor, error) { return f.state.Follow(), nil }

// TestOlderLeadersDoNotAsk: while a manager may lead that does not ask who makes a service, the one that is asked does.
func TestOlderLeadersDoNotAsk(t *testing.T) {
	state := replica.NewMemory(store.Empty())
	a := &API{manager: olderSwarm{state: state}}
	plain := &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "app"}}}}
	onHost := model.Clone(plain)
	onHost.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: "/"}}
	as := func(role string, old, spec *api.ServiceSpec) error {
		return a.admitForOlder(wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "olga", Role: role}), old, spec)
	}
	const want = "permission denied: olga has the role operator, but a service with the bind mount of / needs the role admin"
	for _, change := range [][2]*api.ServiceSpec{{nil, onHost}, {plain, onHost}, {onHost, plain}} {
		if err := as("operator", change[0], change[1]); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("from %v to %v: %v", change[0], change[1], err)
		}
	}
	for name, err := range map[string]error{
		"an admin": as("admin", nil, onHost), "a plain service": as("operator", nil, plain), "nothing new": as("operator", onHost, onHost),
	} {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := state.Update(t.Context(),
		func(tx *store.Tx) error { return tx.RaiseLevel(rand.Reader, feature.LevelPolicies, "") }); err != nil {
		t.Fatal(err)
	}
	if err := as("operator", nil, onHost); err != nil {
		t.Errorf("where every leader asks, a manager does as well: %v", err)
	}
}
