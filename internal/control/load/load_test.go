package load_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

func node(id string, state api.NodeStatus_State) *api.Node {
	engine := &api.EngineDescription{EngineVersion: "0.4.0", Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}}
	if id == "docker" {
		engine.Plugins = nil
	}
	return &api.Node{Id: id, Status: &api.NodeStatus{State: state}, Description: &api.NodeDescription{
		Hostname: "host-" + id, Resources: &api.Resources{NanoCpus: 4e9, MemoryBytes: 1 << 30}, Engine: engine,
	}}
}

func service(id, name, stack string) *api.Service {
	return &api.Service{
		Id: id, Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: name, Labels: map[string]string{stackname.Label: stack}}},
	}
}

func task(id string, s *api.Service, slot uint64, node string) *api.Task {
	return &api.Task{
		Id: id, ServiceId: s.GetId(), ServiceAnnotations: s.GetSpec().GetAnnotations(), Slot: slot,
		NodeId: node, Status: &api.TaskStatus{State: api.TaskState_RUNNING},
		Spec: &api.TaskSpec{
			Resources: &api.ResourceRequirements{Reservations: &api.Resources{NanoCpus: 5e8}, Limits: &api.Resources{MemoryBytes: 1 << 20}},
		},
	}
}

// newSwarm has two stacks on two nodes that answer, one that is down, one that is too old and a Docker Engine. Anna
// sees one stack.
func newSwarm(t *testing.T) *store.Snapshot {
	t.Helper()
	shop, blog := service("s1", "shop_web", "shop"), service("s2", "blog_web", "blog")
	state := replica.NewMemory(store.Empty())
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		for _, o := range []model.Object{
			&api.Cluster{Id: "c", Spec: &api.ClusterSpec{Annotations: &api.Annotations{Name: "default"}}},
			node("n1", api.NodeStatus_READY), node("n2", api.NodeStatus_READY), node("down", api.NodeStatus_DOWN),
			node("old", api.NodeStatus_READY), node("docker", api.NodeStatus_READY),
			shop, blog, task("t1", shop, 1, "n1"), task("t2", shop, 2, "n2"), task("t3", blog, 1, "n1"),
		} {
			if err := tx.Create(o); err != nil {
				return err
			}
		}
		return users.Put(tx, rand.Reader,
			&skepv1.User{Name: "anna", Role: "viewer", Stacks: []string{"shop"}, Certificates: []*skepv1.UserCertificate{{Digest: "anna"}}})
	}); err != nil {
		t.Fatal(err)
	}
	return state.View()
}

func hour(figures uint32, cpus float32) *skepv1.LoadHour {
	h := new(skepv1.LoadHour)
	for range figures {
		h.Cpus, h.MemoryBytes = append(h.GetCpus(), cpus), append(h.GetMemoryBytes(), 1000)
		h.ReceivedBytesPerSecond, h.SentBytesPerSecond = append(h.GetReceivedBytesPerSecond(), -1), append(h.GetSentBytesPerSecond(), 10)
	}
	return h
}

// nodes answer as if they did not care who asks: what a person may see, the manager decides.
func nodes(_ context.Context, id, handler string) (net.Conn, error) {
	if handler != load.Handler || id == "down" {
		return nil, fmt.Errorf("unexpected request to %s for %s", id, handler)
	}
	if id == "old" || id == "docker" {
		return nil, model.Errorf(model.Unimplemented, "node old: its version of Skep does not serve %q", handler)
	}
	manager, node := net.Pipe()
	go func() {
		defer node.Close()
		data := make([]byte, 1<<10) // one write, one read
		n, err := node.Read(data)
		q := new(skepv1.LoadQuery)
		if err != nil || proto.Unmarshal(data[:n], q) != nil {
			return
		}
		all := map[string][]*skepv1.ContainerLoad{
			"n1": {
				{Name: "shop_web.1.t1", TaskId: "t1", ServiceId: "s1", Running: true, Hour: hour(q.GetFigures(), 0.5)},
				{Name: "blog_web.1.t3", TaskId: "t3", ServiceId: "s2", Running: true, Hour: hour(q.GetFigures(), 1)},
				{Name: "shop_web.1.t0", TaskId: "t0", ServiceId: "s1", Hour: hour(q.GetFigures(), 0.25)}, // ended
				{Name: "mine", Running: true, Hour: hour(q.GetFigures(), 2)},
			},
			"n2": {{Name: "shop_web.2.t2", TaskId: "t2", ServiceId: "s1", Running: true, Hour: hour(q.GetFigures(), 0.75)}},
		}
		answer, err := proto.Marshal(&skepv1.LoadAnswer{Node: hour(q.GetFigures(), 3), Containers: all[id]})
		if err == nil {
			_, _ = node.Write(answer)
		}
	}()
	return manager, nil
}

func TestAsk(t *testing.T) {
	t.Parallel()
	swarm := newSwarm(t)
	anna := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "anna", User: "anna", Role: "viewer", Certificate: "anna"})
	for _, c := range []struct {
		name string
		ctx  context.Context //nolint:containedctx // carries the caller's identity
		q    load.Query
		want string
	}{
		{
			"all", t.Context(),
			load.Query{},
			"host-docker! host-down! host-n1 host-n2 host-old! | mine 2, blog_web.1 1, shop_web.2 0.75, shop_web.1 0.5 |",
		},
		{
			"a service", t.Context(),
			load.Query{Service: "SHOP_web", Hour: true},
			"host-n1 host-n2 | shop_web.2 0.75, shop_web.1 0.5 | shop_web 1.5",
		},
		{"a stack on a node", t.Context(), load.Query{Stack: "shop", Node: "host-n1"}, "host-n1 | shop_web.1 0.5 |"},
		{
			"with a scope", anna,
			load.Query{Hour: true},
			"host-docker! host-down! host-n1 host-n2 host-old! | shop_web.2 0.75, shop_web.1 0.5 | shop_web 1.5",
		},
		{"another team's service", anna, load.Query{Service: "blog_web"}, "service blog_web not found"},
		{"another team's stack", anna, load.Query{Stack: "blog"}, "stack blog not found"},
		{"no service", t.Context(), load.Query{Service: "nothing"}, "service nothing not found"},
		{"no node", t.Context(), load.Query{Node: "nothing"}, "node nothing not found"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			answer, err := load.Ask(c.ctx, swarm, c.q, nodes)
			if err != nil {
				if err.Error() != c.want {
					t.Errorf("%v, want %s", err, c.want)
				}
				return
			}
			var nodes, tasks, services []string
			for _, n := range answer.GetNodes() {
				mark := ""
				if n.GetError() != "" {
					mark = "!"
				}
				nodes = append(nodes, n.GetName()+mark)
			}
			for _, task := range answer.GetTasks() {
				tasks = append(tasks, fmt.Sprint(task.GetName(), " ", task.GetUsed().GetCpus()))
			}
			for _, s := range answer.GetServices() {
				services = append(services, fmt.Sprint(s.GetName(), " ", s.GetUsed().GetCpus()))
			}
			if got := strings.TrimSpace(strings.Join(nodes, " ") + " | " + strings.Join(tasks, ", ") + " | " +
				strings.Join(services, ", ")); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
	answer, err := load.Ask(t.Context(), swarm, load.Query{}, nodes)
	if err != nil {
		t.Fatal(err)
	}
	if n := answer.GetNodes()[2]; n.GetReserved().GetCpus() != 1 || n.GetHas().GetCpus() != 4 ||
		n.GetUsed().GetReceivedBytesPerSecond() != -1 {
		t.Errorf("figures of n1: %v", n)
	}
	for i, want := range map[int]string{
		0: "node host-docker runs Docker Engine, which reports no usage metrics", 1: "node host-down is down",
		4: "node host-old runs Skep 0.4.0, which is too old for this: upgrade it with `skep nodes upgrade`",
	} {
		if got := answer.GetNodes()[i].GetError(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
