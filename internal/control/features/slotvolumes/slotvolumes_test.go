package slotvolumes_test

import (
	"crypto/rand"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/slotvolumes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// A removed service of shop has used a volume whose stack now belongs to another team.
func TestVolumeOfAnotherTeam(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	service := fixture.Service("s3", "shop_report", fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "blog_data", Target: "/data"}}
	}))
	task := &api.Task{
		Id: "t3", ServiceId: "s3", ServiceAnnotations: service.GetSpec().GetAnnotations(), Spec: service.GetSpec().GetTask(), Slot: 1,
		NodeId: "n1", DesiredState: api.TaskState_RUNNING,
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		err := errors.Join(tx.Create(service), tx.Create(task))
		_, claimErr := volumes.Claim(tx, rand.Reader, task, []*skepv1.LocalVolume{{Name: "blog_data", Id: "v"}})
		return errors.Join(err, claimErr, tx.Remove(model.Tasks, "t3"), tx.Remove(model.Services, "s3"))
	}); err != nil {
		t.Fatal(err)
	}
	server, slot := slotvolumes.New(state, rand.Reader, nil), &skepv1.SlotSelector{Service: "shop_report"}
	if _, err := server.AssignVolumes(anna, &skepv1.AssignVolumesRequest{Selector: slot, Node: "n1"}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("assign: %v", err)
	}
	if _, err := server.DismissVolumes(anna, slot); status.Code(err) != codes.PermissionDenied {
		t.Errorf("dismiss: %v", err)
	}
	if _, err := server.ReleaseVolumes(anna, slot); err != nil || len(volumes.List(state.View(), "shop_report")) > 0 {
		t.Errorf("release has not forgotten the slot: %v", err)
	}
}
