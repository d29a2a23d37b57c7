package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/portrange"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestLimitOfPorts(t *testing.T) {
	spec := func(name string, size uint32) *api.ServiceSpec {
		var list []*api.PortConfig
		for i := range size {
			list = append(list, fixture.Port(api.PortConfig_HOST, 30000+i, 30000+i))
		}
		return fixture.Spec(name, fixture.WithPorts(list...))
	}
	o, _ := fixture.NewOps(t, nil, fixture.Cluster(), &api.Service{Id: "stored", Spec: spec("stored", portrange.Limit+1)})
	_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec("media", portrange.Limit+1)})
	fixture.WantStatus(t, err, codes.InvalidArgument, "service media publishes 20001 ports, and the limit is 20000: …")
	_, err = o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec("media", portrange.Limit)})
	fixture.WantStatus(t, err, codes.OK, "")

	stored, err := o.GetService(t.Context(), &api.GetServiceRequest{ServiceId: "stored"})
	fixture.WantStatus(t, err, codes.OK, "")
	changed := spec("stored", portrange.Limit+1)
	changed.GetTask().GetContainer().Env = []string{"A=1"}
	_, err = o.UpdateService(t.Context(),
		&api.UpdateServiceRequest{ServiceId: "stored", ServiceVersion: stored.GetService().GetMeta().GetVersion(), Spec: changed})
	fixture.WantStatus(t, err, codes.OK, "")
}
