package preview_test

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/quotas"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestPlanNode: who drains a node learns beforehand which tasks would find no other node, and why.
func TestPlanNode(t *testing.T) {
	const gigabyte = 1 << 30
	reserve := func(memory int64) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) {
			s.Task.Resources = &api.ResourceRequirements{Reservations: &api.Resources{MemoryBytes: memory}}
		}
	}
	global := func(s *api.ServiceSpec) { s.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)} }
	var objects []model.Object
	for _, id := range []string{"n1", "n2", "n3"} {
		n := fixture.Node(id, api.NodeRole_WORKER, api.NodeStatus_READY)
		n.Description.Resources = &api.Resources{MemoryBytes: 4 * gigabyte}
		objects = append(objects, n)
	}
	objects[0].(*api.Node).Description.Resources.MemoryBytes = 8 * gigabyte
	add := func(name string, edit func(*api.ServiceSpec), nodes ...string) {
		s := fixture.Service("id-"+name, name, edit)
		objects = append(objects, s)
		for i, n := range nodes {
			objects = append(objects, &api.Task{
				Id: fmt.Sprint(name, i), ServiceId: s.GetId(), ServiceAnnotations: s.GetSpec().GetAnnotations(),
				Spec: s.GetSpec().GetTask(), SpecVersion: s.GetSpecVersion(),
				Slot: uint64(i + 1), NodeId: n, DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
			})
		}
	}
	add("agent", global, "n1", "n2", "n3")
	add("big", reserve(3*gigabyte), "n1")
	add("db", reserve(2*gigabyte), "n2", "n3")
	add("small", reserve(gigabyte), "n1")
	add("two", reserve(2*gigabyte), "n1", "n1")
	s := fixture.NewState(t, objects...).View()
	n := model.Clone(s.Node("n1"))
	n.Spec.Availability = api.NodeSpec_DRAIN
	const full = "no suitable node (insufficient resources on 2 nodes; 1 node not available for new tasks)"
	want := []preview.NodeMove{
		{Service: "agent", Leave: 1, Global: true},
		{Service: "big", Leave: 1, Wait: 1, Why: full, Outage: true},
		{Service: "small", Leave: 1, Outage: true},
		{Service: "two", Leave: 2, Wait: 1, Why: full, Outage: true},
	}
	if d := cmp.Diff(want, preview.PlanNode(s, n, time.Now())); d != "" {
		t.Error(d)
	}
	n = model.Clone(s.Node("n1"))
	n.Spec.Annotations = &api.Annotations{Labels: map[string]string{"disk": "ssd"}}
	if moves := preview.PlanNode(s, n, time.Now()); len(moves) > 0 {
		t.Errorf("a label that no service requires moves %+v", moves)
	}
}

// A stack at its limit has no room to start a task first.
func TestPlanNodeAtTheLimit(t *testing.T) {
	service := &api.Service{Id: "web", Spec: fixture.ShopService("shop_web", "web:1", 1)}
	service.Spec.Task.Networks, service.Spec.Update = nil, &api.UpdateConfig{Order: api.UpdateConfig_START_FIRST, Parallelism: 1}
	task := fixture.Task("t1", "web", 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
	task.NodeId, task.Spec, task.ServiceAnnotations = "n1", service.GetSpec().GetTask(), service.GetSpec().GetAnnotations()
	drained := fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_READY)
	state := fixture.NewState(t, model.Clone(drained), fixture.Node("n2", api.NodeRole_WORKER, api.NodeStatus_READY), service, task)
	drained.Spec.Availability = api.NodeSpec_DRAIN
	for limit, outage := range map[int64]bool{1: true, 2: false} {
		req := &skepv1.SetLimitRequest{Stack: "shop", Most: &skepv1.Amounts{Tasks: &limit}}
		if _, err := quotas.New(state, rand.Reader).SetLimit(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		if m := preview.PlanNode(state.View(), drained, time.Now())[0]; m.Outage != outage || m.StartFirst == outage {
			t.Errorf("with a limit of %d tasks: %+v", limit, m)
		}
	}
}
