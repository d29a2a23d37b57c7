package claims_test

import (
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Each service claims three of 13 addresses, and holds one. The names of all stacks begin alike.
func TestMayTake(t *testing.T) {
	n := &api.Network{
		Id: "n", Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "front", Labels: map[string]string{netspec.SharedLabel: "true"}}},
		Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.0.0.0/28"}}},
	}
	tx := store.Begin(store.Empty(), 1, time.Time{})
	err := errors.Join(tx.Create(n), tx.SetPolicy(rand.Reader, &skepv1.SwarmPolicy{
		Teams: []*skepv1.Team{{Name: "a", Stacks: []string{"shop", "shop_x"}}, {Name: "b", Stacks: []string{"shop_eu"}}},
	}))
	for _, name := range []string{"Shop_web", "shop_x_web", "shop_eu_web"} {
		spec := &api.ServiceSpec{
			Annotations: &api.Annotations{Name: name}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task: &api.TaskSpec{Networks: []*api.NetworkAttachmentConfig{{Target: "n"}}},
		}
		err = errors.Join(err, tx.Create(&api.Service{Id: name, Spec: spec}), tx.Create(&api.Task{
			Id: name, ServiceId: name, ServiceAnnotations: spec.GetAnnotations(),
			Networks: []*api.NetworkAttachment{{Network: n, Addresses: []string{"10.0.0.2/28"}}},
		}))
	}
	if err != nil {
		t.Fatal(err)
	}
	for byAdmin, want := range map[int][2]int{0: {8, 2}, 3: {5, 2}, 9: {4, 2}} {
		table := claims.Of(tx.Snapshot())
		for range byAdmin {
			table.Take(n, "proxy")
		}
		var got [2]int
		for i, service := range []string{"Shop_web", "shop_eu_web"} {
			for ; got[i] < 20 && table.MayTake(n, service); got[i]++ {
				table.Take(n, service)
			}
		}
		if got != want {
			t.Errorf("after an admin took %d addresses, the teams got %v, want %v", byAdmin, got, want)
		}
	}
}
