package lifecycle

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/portrange"
)

func TestNoListenerIsExpectedInALargeRange(t *testing.T) {
	for size, none := range map[uint32]bool{portrange.Large - 1: false, portrange.Large: true} {
		spec := new(api.EndpointSpec)
		for i := range size {
			spec.Ports = append(spec.Ports, &api.PortConfig{Protocol: api.PortConfig_UDP, PublishedPort: 50000 + i, TargetPort: 50000 + i})
		}
		if got := Expected(&api.Task{Endpoint: &api.Endpoint{Spec: spec}}, []Port{{udp, 50000}}).None(); got != none {
			t.Errorf("a range of %d ports: nothing is expected = %t", size, got)
		}
	}
}
