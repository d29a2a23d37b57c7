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
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestScopedUserDecidesOnBindMounts(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	for name, want := range map[string]codes.Code{"shop_db": codes.OK, "blog_db": codes.NotFound} {
		dir := "/srv/" + name
		service := fixture.Service(name, name, fixture.WithLabel(volumespec.StayLabel, "true"), fixture.WithLabel(volumespec.HostDirsLabel, dir),
			fixture.WithContainer(func(c *api.ContainerSpec) {
				c.Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: dir, Target: "/data"}}
			}))
		task := &api.Task{ServiceAnnotations: service.GetSpec().GetAnnotations(), Spec: service.GetSpec().GetTask(), NodeId: "n1"}
		if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
			_, err := hostdirs.Claim(tx, rand.Reader, task, map[string]string{dir: dir})
			return errors.Join(err, tx.Create(service))
		}); err != nil {
			t.Fatal(err)
		}
		server, slot := slotvolumes.New(state, rand.Reader, nil), &skepv1.SlotSelector{Service: name}
		_, assignErr := server.AssignVolumes(anna, &skepv1.AssignVolumesRequest{Selector: slot, Node: "n1"})
		_, dismissErr := server.DismissVolumes(anna, slot)
		_, releaseErr := server.ReleaseVolumes(anna, slot)
		if status.Code(assignErr) != want || status.Code(dismissErr) != want || status.Code(releaseErr) != want {
			t.Errorf("%s: assign: %v, dismiss: %v, release: %v", name, assignErr, dismissErr, releaseErr)
		}
		if d := hostdirs.Directory(state.View(), dir); (d == nil) != (want == codes.OK) {
			t.Errorf("%s: the record is %v", name, d)
		}
	}
}
