package health_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/health"
	"github.com/skep-dev/skep/core/model"
)

func TestStoredInvalidLabel(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{model.FenceLabel: "yes"} })
	w.add(0, 1, "n1", running, running)
	w.put(0, &api.Network{Id: "n", Spec: &api.NetworkSpec{
		Annotations: &api.Annotations{Name: "front", Labels: map[string]string{model.SharedLabel: "1"}},
	}})
	w.want(1, health.Degraded, "invalid-label: service web: label skep.fence=yes must be true or false", "invalid-label: network front: label skep.shared=1")
}

func TestStoredReservedPort(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) {
		s.Endpoint = &api.EndpointSpec{Ports: []*api.PortConfig{
			{PublishedPort: 8080, TargetPort: 80}, {PublishedPort: 2377, TargetPort: 80, PublishMode: api.PortConfig_HOST},
		}}
	})
	w.add(0, 1, "n1", running, running)
	w.want(1, health.Degraded, "reserved-port: service web: port 2377/tcp is reserved for cluster management")
}
