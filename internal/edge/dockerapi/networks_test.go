package dockerapi

import (
	"slices"
	"testing"

	"github.com/moby/moby/api/types/network"
)

// TestRemovedNetwork: what containers that are being stopped still use of a removed network must not
// keep its name.
func TestRemovedNetwork(t *testing.T) {
	one := func(name, id, scope string) network.Inspect {
		return network.Inspect{
			Network: network.Network{Name: name, ID: id, Scope: scope}, Containers: map[string]network.EndpointResource{"c": {}},
		}
	}
	for _, c := range []struct {
		manager bool
		want    []string
	}{{true, []string{"n2", "b"}}, {false, []string{"n2", "b", "n1"}}} {
		there := one("shop_default", "n2", "swarm")
		there.Containers = nil
		got := joinNetworks([]network.Inspect{there}, []network.Inspect{
			one("shop_default", "n1", "swarm"), one("shop_default", "n2", "swarm"), one("bridge", "b", "local"),
		}, c.manager)
		var ids []string
		for _, n := range got {
			ids = append(ids, n.ID)
			if n.Containers == nil {
				t.Errorf("%s has no containers", n.ID)
			}
		}
		if !slices.Equal(ids, c.want) {
			t.Errorf("manager %v lists %v, want %v", c.manager, ids, c.want)
		}
	}
}
