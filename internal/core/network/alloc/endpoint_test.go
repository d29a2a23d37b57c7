package alloc

import (
	"testing"
	"time"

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

//nolint:staticcheck // the deprecated field is under test
func TestOldRevisionStaysOutOfDeprecatedNetworks(t *testing.T) {
	w := newWorld(t.Fatalf, "10.0.0.0/8", 24)
	shared, _ := w.network(&api.NetworkSpec{})
	s := w.service(&api.ServiceSpec{Task: &api.TaskSpec{ForceUpdate: 1}, Networks: attach(shared.GetId()).GetTask().GetNetworks()})
	if current, err := w.run(s); err != nil || len(current.GetNetworks()) != 1 {
		t.Errorf("a task of the current revision has the networks %v: %v", current.GetNetworks(), err)
	}
	old := &api.Task{Id: "old", ServiceId: s.GetId(), Spec: &api.TaskSpec{}, Status: &api.TaskStatus{}}
	if _, err := w.state.Task(old, s, nil, time.Unix(0, 0)); err != nil || len(old.GetNetworks()) != 0 {
		t.Errorf("a task of an earlier revision has the networks %v: %v", old.GetNetworks(), err)
	}
}
