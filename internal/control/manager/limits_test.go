package manager

import (
	"crypto/rand"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestStoppingTasksCount: a removed service leaves no room in its stack's limits until its tasks have ended. Then the
// tasks of several services start at once, no more of them than the limits allow.
func TestStoppingTasksCount(t *testing.T) {
	run(t, 2, func(s *swarm) {
		four := int64(4)
		s.update(func(tx *store.Tx) error {
			return quotas.Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: &skepv1.Amounts{Tasks: &four}})
		})
		of := func(id string, replicas uint64, image string) *api.Service {
			svc := service(replicas, image)
			svc.Id, svc.Spec.Annotations.Name = id, "shop_"+id
			svc.GetSpec().GetTask().GetContainer().StopGracePeriod = durationpb.New(time.Hour)
			return svc
		}
		s.create(of("old", 3, "a"))
		s.want(3, "a")
		s.stuck.Store(true)
		s.update(func(tx *store.Tx) error { return tx.Remove(model.Services, "old") })
		s.create(of("web", 2, "b"))
		s.create(of("api", 2, "b"))
		s.want(1, "b") // beside three that stop
		s.lead()
		time.Sleep(30 * time.Minute)
		s.want(1, "b")
		s.stuck.Store(false)
		s.editNode(nodeID(0), func(n *api.Node) { n.Spec.Annotations.Labels["wake"] = "up" })
		s.want(4, "b")
	})
}
