package routemap_test

import (
	"cmp"
	crand "crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/routemap"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/timeline"
	"github.com/skep-dev/skep/internal/sim/seed"
)

var network = &api.Network{Id: "net", Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "net"}}}

// write applies one transaction.
func write(t testing.TB, s *store.Snapshot, change func(*store.Tx) error) (*store.Snapshot, []model.Event) {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, time.Unix(int64(s.Index()), 0))
	if err := change(tx); err != nil {
		t.Fatal(err)
	}
	events := tx.Events()
	return tx.Commit(s.Index() + 1), events
}

// put creates or replaces an object.
func put(tx *store.Tx, o model.Object) error {
	if table := model.TableOf(o); tx.Snapshot().Get(table, o.GetId()) != nil {
		if err := tx.Remove(table, o.GetId()); err != nil {
			return err
		}
	}
	return tx.Create(o)
}

func service(id, route string) *api.Service {
	a := &api.Annotations{Name: id}
	if route != "" {
		a.Labels = map[string]string{routes.Label: route}
	}
	return &api.Service{Id: id, Spec: &api.ServiceSpec{Annotations: a, Task: &api.TaskSpec{Networks: []*api.NetworkAttachmentConfig{{Target: "net"}}}}}
}

func task(id, serviceID, nodeID string, state api.TaskState) *api.Task {
	return &api.Task{
		Id: id, ServiceId: serviceID, NodeId: nodeID, DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: state},
		Networks: []*api.NetworkAttachment{{Network: network, Addresses: []string{"10.0.1.2/24"}}},
	}
}

func start(t testing.TB) *store.Snapshot {
	t.Helper()
	s, _ := write(t, store.Empty(), func(tx *store.Tx) error {
		return errors.Join(tx.RaiseLevel(crand.Reader, model.LevelHTTPS, ""), tx.Create(model.Clone(network)))
	})
	return s
}

// randomChange changes one of a few settings, nodes, services and tasks.
func randomChange(r *rand.Rand, tx *store.Tx) error {
	node, name := fmt.Sprint("n", r.IntN(3)), fmt.Sprint("s", r.IntN(3))
	switch r.IntN(8) {
	case 0:
		return routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: r.IntN(4) > 0, HttpsPort: 443 + r.Uint32N(2)})
	case 1:
		states := []api.NodeStatus_State{api.NodeStatus_READY, api.NodeStatus_DOWN, api.NodeStatus_UNKNOWN}
		n := &api.Node{Id: node, Status: &api.NodeStatus{State: states[r.IntN(len(states))]}}
		n.Description = &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{model.RouterLabel: fmt.Sprint(r.IntN(4) > 0)}}}
		n.Attachments = task("", "", "", 0).GetNetworks()[:r.IntN(2)]
		if old := tx.Snapshot().Node(node); old != nil {
			n.Meta = old.GetMeta()
			return tx.Update(n)
		}
		return tx.Create(n)
	case 2, 3:
		return put(tx, service(name, []string{"", "a.test", "a.test=81", "b.test/x=82", "not a route"}[r.IntN(5)]))
	case 4:
		if tx.Snapshot().Service(name) == nil {
			return nil
		}
		return tx.Remove(model.Services, name)
	}
	t := task(name+node, name, node, []api.TaskState{api.TaskState_READY, api.TaskState_RUNNING, api.TaskState_FAILED}[r.IntN(3)])
	if r.IntN(2) == 0 {
		t.Annotations = &api.Annotations{Labels: map[string]string{model.ExposedPortLabel: "3000"}}
	}
	return put(tx, t)
}

// received is what a node knows from its updates.
type received struct {
	sent     routemap.Sent
	settings *skepv1.RouterSettings
	services map[string]*skepv1.RoutedService
	routed   map[string]*skepv1.TaskPorts
}

func (r *received) update(m *routemap.Map, nodeID string) {
	u := new(skepv1.NetworkUpdate)
	m.Append(u, nodeID, &r.sent)
	if u.GetRouted() != nil {
		r.routed = u.GetRouted().GetTasks()
	}
	if u.GetRouter().GetComplete() {
		r.settings, r.services = nil, map[string]*skepv1.RoutedService{}
	}
	r.settings = cmp.Or(u.GetRouter().GetSettings(), r.settings)
	for _, s := range u.GetRouter().GetServices() {
		r.services[s.GetId()] = s
	}
	for _, id := range u.GetRouter().GetRemovedServices() {
		delete(r.services, id)
	}
}

func equal[T proto.Message](a, b T) bool { return proto.Equal(a, b) }

// Nodes that get an update only when Changes names them know the same as after a new leader's complete update, and so do
// the network policies.
func TestIncrementsAddUp(t *testing.T) {
	r, s := rand.New(rand.NewPCG(seed.For(t), 0)), start(t)
	m, _ := routemap.New(s)
	nodes, ports, served := map[string]*received{"n0": {}, "n1": {}, "n2": {}}, map[string][]uint32{}, 0
	for id, n := range nodes {
		n.update(m, id)
	}
	for step := range 3000 {
		var events []model.Event
		s, events = write(t, s, func(tx *store.Tx) error { return randomChange(r, tx) })
		changes := m.Apply(s, events)
		maps.Copy(ports, changes.Ports)
		fresh, all := routemap.New(s)
		for id, got := range nodes {
			if changes.Nodes[id] {
				got.update(m, id)
			}
			want := new(received)
			want.update(fresh, id)
			if !equal(got.settings, want.settings) || !maps.EqualFunc(got.services, want.services, equal) || !maps.EqualFunc(got.routed, want.routed, equal) {
				t.Fatalf("step %d, node %s:\n%v\nwant\n%v", step, id, got, want)
			}
			served += len(got.services)
		}
		for id, got := range ports {
			if !slices.Equal(got, all.Ports[id]) {
				t.Fatalf("step %d: routers may connect to %s at %v, want %v", step, id, got, all.Ports[id])
			}
		}
	}
	if served < 1000 {
		t.Errorf("only %d services were served in all steps", served)
	}
}

// Frequent changes that do not concern routers must not make the leader look at every node and routed task.
func TestUnrelatedChanges(t *testing.T) {
	s, _ := write(t, start(t), func(tx *store.Tx) error {
		engine := &api.EngineDescription{Labels: map[string]string{model.RouterLabel: "true"}}
		return errors.Join(tx.RaiseLevel(crand.Reader, model.LevelEvents, ""),
			routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true}), tx.Create(service("web", "a.test")),
			tx.Create(&api.Node{Id: "n", Description: &api.NodeDescription{Engine: engine}}))
	})
	m, _ := routemap.New(s)
	setState := func(state api.NodeStatus_State) func(*store.Tx) error {
		return func(tx *store.Tx) error {
			n := model.Clone(tx.Snapshot().Node("n"))
			n.Status = &api.NodeStatus{State: state}
			return tx.Update(n)
		}
	}
	for _, c := range []struct {
		name    string
		change  func(*store.Tx) error
		updates bool
	}{
		{"an event is stored", func(tx *store.Tx) error {
			return timeline.Append(tx, crand.Reader, timeline.Leading(tx.Snapshot(), "n", time.Unix(1, 0)), s.Index(), "n")
		}, false},
		{"the node is ready", setState(api.NodeStatus_READY), false},
		{"the node is down", setState(api.NodeStatus_DOWN), true},
	} {
		var events []model.Event
		s, events = write(t, s, c.change)
		if got := m.Apply(s, events).Nodes["n"]; got != c.updates || len(events) == 0 {
			t.Errorf("%s: after %d changes, the node may need an update: %v, want %v", c.name, len(events), got, c.updates)
		}
	}
}

// BenchmarkRebuild measures the change of one among 1,000 routed services with three tasks each.
func BenchmarkRebuild(b *testing.B) {
	s, _ := write(b, start(b), func(tx *store.Tx) error {
		errs := []error{routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true})}
		for i := range 1000 {
			id := fmt.Sprint("s", i)
			errs = append(errs, tx.Create(service(id, id+".example.com")))
			for slot := range 3 {
				errs = append(errs, tx.Create(task(fmt.Sprint(id, ".", slot), id, "n0", api.TaskState_RUNNING)))
			}
		}
		return errors.Join(errs...)
	})
	m, _ := routemap.New(s)
	s, events := write(b, s, func(tx *store.Tx) error { return put(tx, service("s1", "other.example.com")) })
	for b.Loop() {
		m.Apply(s, events)
	}
}
