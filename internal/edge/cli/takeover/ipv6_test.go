package takeover

import (
	"strconv"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func TestPlanNamesPortsThatLoseIPv6(t *testing.T) {
	for _, c := range []struct{ hostHasIPv6, enabled, named bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
		m := move(Options{}, func(from, to *Side) {
			from.services = []swarm.Service{service("mail", func(s *swarm.ServiceSpec) {
				s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
					{PublishedPort: 25, TargetPort: 25, PublishMode: swarm.PortConfigPublishModeHost}, {PublishedPort: 80, TargetPort: 80},
				}}
			})}
			to.nodes[0].Description.Engine.Labels = map[string]string{netspec.IPv6HostLabel: strconv.FormatBool(c.hostHasIPv6)}
			to.networks = []network.Summary{{Network: network.Network{Name: "ingress", Ingress: true, EnableIPv6: c.enabled}}}
		})
		if why := m.decisions()[0].why; strings.Contains(why, "; port 25/tcp would stop serving IPv6 clients") != c.named {
			t.Errorf("%+v: %s", c, why)
		}
	}
}
