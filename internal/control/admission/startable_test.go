package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestImpossibleSettingIsRefusedUnlessStored(t *testing.T) {
	sysctl := fixture.WithContainer(func(c *api.ContainerSpec) { c.Sysctls = map[string]string{"vm.max_map_count": "262144"} })
	signal := fixture.WithContainer(func(c *api.ContainerSpec) { c.StopSignal = "TREM" })
	o, state := fixture.NewOps(t, nil, fixture.Service("id", "search", sysctl))
	update := func(edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"), Spec: fixture.Spec("search", edits...),
		})
		return err
	}
	const refusal = `sysctl "vm.max_map_count" is not one that a container can have…`
	_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("other", sysctl)})
	fixture.WantStatus(t, err, codes.InvalidArgument, "service other: "+refusal)
	fixture.WantStatus(t, update(sysctl, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	fixture.WantStatus(t, update(sysctl, signal), codes.InvalidArgument, "service search: invalid signal: TREM")
	fixture.WantStatus(t, update(), codes.OK, "")
	fixture.WantStatus(t, update(sysctl), codes.InvalidArgument, "service search: "+refusal)
}
