package health_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestPortWithoutIPv6(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) {
		s.Annotations.Labels = map[string]string{netspec.PublishAddressLabel: "80=::"}
		s.Endpoint = &api.EndpointSpec{Ports: []*api.PortConfig{{PublishedPort: 80, TargetPort: 80, PublishMode: api.PortConfig_HOST}}}
	})
	w.add(0, 1, "n1", running, running)
	w.want(1, health.Healthy)
	w.node(2, "n1", func(n *api.Node) {
		n.Description.Engine = &api.EngineDescription{Labels: map[string]string{netspec.IPv6HostLabel: "true"}}
	})
	w.want(3, health.Degraded, "port-without-ipv6: port [::]:80/tcp cannot serve IPv6 clients")
}
