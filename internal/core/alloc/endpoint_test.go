package alloc

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestOldRevisionKeepsItsTargetPort(t *testing.T) {
	ports := func(target uint32) []*api.PortConfig {
		return []*api.PortConfig{{PublishedPort: 8080, TargetPort: target}}
	}
	service := &api.Endpoint{Spec: &api.EndpointSpec{Ports: ports(90)}, Ports: ports(90)}
	for _, target := range []uint32{80, 90} {
		e := endpointFor(&api.Task{Endpoint: &api.Endpoint{Spec: &api.EndpointSpec{Ports: ports(target)}}}, service)
		if e.GetPorts()[0].GetTargetPort() != target || e.GetSpec().GetPorts()[0].GetTargetPort() != target {
			t.Errorf("a task for port %d has the endpoint %v", target, e)
		}
	}
	if service.GetPorts()[0].GetTargetPort() != 90 {
		t.Errorf("the service's endpoint was changed: %v", service)
	}
}
