package admission_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestLabelsThatContradictTheirService(t *testing.T) {
	type edit = func(*api.ServiceSpec)
	canary := fixture.WithLabel(workload.CanaryLabel, "1")
	global := func(s *api.ServiceSpec) { s.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)} }
	startFirst := func(s *api.ServiceSpec) { s.Update = &api.UpdateConfig{Order: api.UpdateConfig_START_FIRST} }
	volume := fixture.WithContainer(func(c *api.ContainerSpec) {
		c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
	})
	for want, edits := range map[string][]edit{
		"":                                    {canary, volume, startFirst},
		"would write to the same volume":      {canary, volume},
		"skep.fence forbids":                  {canary, fixture.WithLabel(volumespec.FenceLabel, "true")},
		"skep.stay protects":                  {canary, fixture.WithLabel(volumespec.StayLabel, "true")},
		"a port in host mode":                 {canary, fixture.WithPorts(fixture.Port(api.PortConfig_HOST, 8080, 80))},
		"only to replicated services":         {fixture.WithLabel(workload.MinReadyLabel, "1"), global},
		"share=5% in label":                   {fixture.WithLabel(workload.CanaryLabel, "1, share=5%")},
		"would never move a task":             {fixture.WithLabel(workload.RebalanceLabel, "true"), volume},
		"only to the services of a stack":     {fixture.WithLabel(workload.RollbackLabel, "stack")},
		"do not apply to a global service":    {fixture.WithLabel(workload.ApartLabel, "db"), global},
		`"shop/db" is not the name`:           {fixture.WithLabel(workload.WithLabel, "shop/db")},
		"skep.min-ready=50% must be a number": {fixture.WithLabel(workload.MinReadyLabel, "50%")},
	} {
		o, _ := fixture.NewOps(t, nil, fixture.Cluster())
		_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("web", edits...)})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
