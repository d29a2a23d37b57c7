package netmap

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func closedNetwork(i int) *api.Network {
	n := testNetwork(i, false)
	n.Spec.Annotations.Labels = map[string]string{netspec.ClosedLabel: "true"}
	return n
}

// labelled is a service of the stack shop.
func labelled(name, reach string, networks ...*api.Network) *api.Service {
	s := testService("shop_"+name, false, networks...)
	s.Spec.Annotations.Labels = map[string]string{"com.docker.stack.namespace": "shop", netspec.ReachLabel: reach}
	return s
}

// formatPolicies returns policies in readable form.
func formatPolicies(list []*skepv1.ServicePolicy) []string {
	var out []string
	for _, p := range list {
		text := p.GetServiceId()
		for _, s := range p.GetSources() {
			if s.GetServiceId() == p.GetServiceId() {
				continue
			}
			text += " <- " + s.GetNetworkId() + "/" + s.GetServiceId()
			for _, port := range s.GetPorts() {
				text += fmt.Sprintf(" %d:%d-%d", port.GetProtocol(), port.GetFrom(), port.GetTo())
			}
		}
		if o := p.GetOutward(); o != nil {
			text += fmt.Sprintf(" out limited=%t %s not %s", o.GetLimited(), strings.Join(o.GetAllowed(), ","), strings.Join(o.GetDenied(), ","))
		}
		out = append(out, text)
	}
	return out
}

// TestPolicies: a node receives the policies of its closed networks, and only when they change.
func TestPolicies(t *testing.T) {
	r := newRecords()
	closed, open, mesh := closedNetwork(1), testNetwork(2, false), testNetwork(0, true)
	for _, n := range []*api.Network{closed, open, mesh} {
		r.networks[n.GetId()] = n
	}
	for i := range 2 {
		r.nodes[fmt.Sprint("node", i)] = testNode(i, api.NodeStatus_READY)
	}
	db := labelled("db", "web:5432, worker:5432, worker:dns", closed, open)
	web := labelled("web", "", closed, mesh)
	web.Endpoint.Ports = []*api.PortConfig{
		{TargetPort: 80, PublishedPort: 8080}, {TargetPort: 53, PublishedPort: 53, Protocol: api.PortConfig_UDP},
	}
	put(r.services, model.Services, db)
	put(r.services, model.Services, web)
	put(r.tasks, model.Tasks, testTask("t0", "shop_db", "node0", []*api.Network{closed, open}, api.TaskState_RUNNING, api.TaskState_RUNNING))
	put(r.tasks, model.Tasks, testTask("t1", "shop_web", "node1", []*api.Network{closed, mesh}, api.TaskState_RUNNING, api.TaskState_RUNNING))
	m := New(r)
	sent := map[string]*Sent{}
	for _, id := range []string{"node0", "node1"} {
		u, t1 := m.Complete(id)
		sent[id] = t1
		if diff := cmp.Diff([]string{"shop_db <- net1/shop_web 6:5432-5432", "shop_web <- net0/ 6:80-80 17:53-53"},
			formatPolicies(u.GetPolicies())); diff != "" {
			t.Errorf("%s (-want +got):\n%s", id, diff)
		}
	}
	step := func(what string, e model.Event, want ...string) {
		t.Helper()
		var got []string
		keys := map[string][]Key{}
		for _, n := range m.Apply(e) {
			keys[n.NodeID] = append(keys[n.NodeID], n.Key)
		}
		for _, id := range sortedKeys(keys) {
			u := m.Update(id, sent[id], keys[id])
			for _, text := range formatPolicies(u.GetPolicies()) {
				got = append(got, id+": "+text)
			}
			for _, gone := range u.GetRemovedPolicies() {
				got = append(got, id+": no "+gone)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", what, diff)
		}
	}
	const both = "shop_db <- net1/shop_web 6:5432-5432 <- net1/shop_worker 6:53-53 6:5432-5432 17:53-53"
	step("a named service is added", put(r.services, model.Services, labelled("worker", "", closed)),
		"node0: "+both, "node0: shop_worker", "node1: "+both, "node1: shop_worker")
	step("another service is added", put(r.services, model.Services, labelled("cache", "", closed)), "node0: shop_cache", "node1: shop_cache")
	step("more tasks of a service",
		put(r.tasks, model.Tasks, testTask("t2", "shop_db", "node0", []*api.Network{closed}, api.TaskState_RUNNING, api.TaskState_RUNNING)))
	step("one on a node that knows all",
		put(r.tasks, model.Tasks, testTask("t3", "shop_db", "node1", []*api.Network{closed}, api.TaskState_ASSIGNED, api.TaskState_RUNNING)))
	step("and its end", drop(r.tasks, model.Tasks, "t3"))
	step("a named service is removed", drop(r.services, model.Services, "shop_worker"),
		"node0: shop_db <- net1/shop_web 6:5432-5432", "node0: no shop_worker", "node1: shop_db <- net1/shop_web 6:5432-5432",
		"node1: no shop_worker")
	step("another goes, and its task still stops", drop(r.services, model.Services, "shop_web"), "node0: no shop_web", "node1: no shop_web")
	step("that task ends, the last of its node", drop(r.tasks, model.Tasks, "t1"), "node0: shop_db", "node1: no shop_cache",
		"node1: no shop_db")
	step("the service is there again", put(r.services, model.Services, web), "node0: shop_db <- net1/shop_web 6:5432-5432",
		"node0: shop_web <- net0/ 6:80-80 17:53-53")
	step("with a task", put(r.tasks, model.Tasks,
		testTask("t1", "shop_web", "node1", []*api.Network{closed, mesh}, api.TaskState_RUNNING, api.TaskState_RUNNING)),
		"node1: shop_cache", "node1: shop_db <- net1/shop_web 6:5432-5432", "node1: shop_web <- net0/ 6:80-80 17:53-53")

	opened := model.Clone(closed)
	opened.Spec.Annotations.Labels = nil
	step("the network is opened", put(r.networks, model.Networks, opened),
		"node0: no shop_cache", "node0: no shop_db", "node0: no shop_web", "node1: no shop_cache", "node1: no shop_db", "node1: no shop_web")
	limited := model.Clone(web)
	limited.Spec.Annotations.Labels[netspec.EgressLabel] = "198.51.100.0/24, not 198.51.100.7"
	step("egress alone", put(r.services, model.Services, limited),
		"node1: shop_web <- net0/ out limited=true 198.51.100.0/24 not 198.51.100.7/32")
	limited = model.Clone(limited)
	limited.Spec.Annotations.Labels[netspec.EgressLabel] = "what?"
	step("what cannot be read lets nothing out", put(r.services, model.Services, limited), "node1: shop_web <- net0/ out limited=true  not ")
}

// BenchmarkPolicies is what one more service costs among others in a closed network.
func BenchmarkPolicies(b *testing.B) {
	for _, size := range []int{10, 1000} {
		b.Run(fmt.Sprintf("services=%d", size), func(b *testing.B) {
			r := newRecords()
			n := closedNetwork(1)
			r.networks[n.GetId()] = n
			for i := range size {
				s := labelled(fmt.Sprint("s", i), fmt.Sprintf("s%d:80, monitoring_prometheus", i+1), n)
				r.services[s.GetId()] = s
				id := fmt.Sprint("t", i)
				r.tasks[id] = testTask(id, s.GetId(), fmt.Sprint("node", i%10), []*api.Network{n}, api.TaskState_RUNNING, api.TaskState_RUNNING)
			}
			m := New(r)
			one := labelled("s5", "s7:80", n)
			other := labelled("s5", "s8:80", n)
			for b.Loop() {
				if got := len(slices.Concat(m.Apply(event(model.Services, one, other)), m.Apply(event(model.Services, other, one)))); got == 0 {
					b.Fatal("no node is notified")
				}
			}
		})
	}
}
