package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestOperatorsDoNotReachMachines shows that the leader decides, by the service as it is when it writes.
func TestOperatorsDoNotReachMachines(t *testing.T) {
	t.Parallel()
	ctx, o, state := fixture.Teams(t)
	bind := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_BIND, Source: "/var/log", Target: "/log"}}
	})
	update := func(edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(ctx, &api.UpdateServiceRequest{
			ServiceId: "s1", ServiceVersion: fixture.Version(t, state, model.Services, "s1"), Spec: fixture.Spec("shop_web", edits...),
		})
		return err
	}
	const needsAdmin = "permission denied: anna has the role operator, but a service with the bind mount of /var/log needs the role admin"
	const refusal = needsAdmin + ", unless an admin runs `skep allow mount /var/log --stack shop`"
	_, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec("shop_agent", bind)})
	fixture.WantStatus(t, err, codes.PermissionDenied, refusal)
	fixture.WantStatus(t, update(bind), codes.PermissionDenied, refusal)

	// An admin gives the service the mount, and a secret.
	key := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Secrets = []*api.SecretReference{
			{SecretId: "x1", SecretName: "shop_key", Target: &api.SecretReference_File{File: &api.FileTarget{Name: "k"}}},
		}
	})
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("s1"))
		s.PreviousSpec, s.Spec = s.GetSpec(), fixture.Spec("shop_web", bind, key)
		return tx.Update(s)
	}); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, update(bind, key, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	fixture.WantStatus(t, update(bind, key, fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox:2" })),
		codes.PermissionDenied, refusal)
	fixture.WantStatus(t, update(key), codes.PermissionDenied, needsAdmin+": it still has that, so have an admin deploy this change once")
	_, err = releases.NewRotation(state, new(fixture.Zeros)).Rotate(ctx,
		&skepv1.RotateSecretRequest{SecretId: "x1", Data: []byte("new")})
	fixture.WantStatus(t, err, codes.PermissionDenied, refusal)
}
