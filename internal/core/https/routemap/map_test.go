package routemap_test

import (
	"cmp"
	crand "crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routemap"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/seed"
	"github.com/skep-dev/skep/internal/sim/slow"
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
		return errors.Join(tx.Create(model.Clone(network)))
	})
	return s
}

// randomChange changes one of a few settings, nodes, services and tasks.
func randomChange(r *rand.Rand, tx *store.Tx) error {
	node, name := fmt.Sprint("n", r.IntN(3)), fmt.Sprint("s", r.IntN(3))
	host := []string{"a.test", "b.test"}[r.IntN(2)]
	switch r.IntN(12) {
	case 8:
		return certs.Records().Put(tx, crand.Reader, host, &skepv1.HostCertificate{
			Current: &skepv1.HostCertificate_Issued{Chain: []byte("12")[:r.IntN(3)]},
			Order:   &skepv1.HostCertificate_Order{Token: "12"[:r.IntN(3)], AlpnChain: []byte("1")[:r.IntN(2)]},
		})
	case 9:
		return errors.Join(certs.Account().Put(tx, crand.Reader, &skepv1.ACMEAccount{Thumbprint: name}), certs.Remove(tx, host))
	case 10:
		users := name + ":$2y$05$" + strings.Repeat("a", 53)
		return put(tx, &api.Secret{Id: "users", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "users"}, Data: []byte(users)}})
	case 11:
		return tx.SetPolicy(crand.Reader, &skepv1.SwarmPolicy{Hosts: []*skepv1.HostGrant{{Host: host, Stack: "other"}}[:r.IntN(4)/3]})
	case 0:
		settings := &skepv1.HTTPSSettings{Enabled: r.IntN(4) > 0, HttpsPort: 443 + r.Uint32N(2)}
		if r.IntN(4) == 0 {
			settings.Ui = &skepv1.UISettings{Host: host}
		}
		return routes.Settings().Put(tx, crand.Reader, settings)
	case 1:
		states := []api.NodeStatus_State{api.NodeStatus_READY, api.NodeStatus_DOWN, api.NodeStatus_UNKNOWN}
		n := &api.Node{Id: node, Role: api.NodeRole(r.IntN(2)), Status: &api.NodeStatus{State: states[r.IntN(len(states))]}}
		n.Description = &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: fmt.Sprint(r.IntN(4) > 0)}}}
		n.Attachments = task("", "", "", 0).GetNetworks()[:r.IntN(2)]
		if old := tx.Snapshot().Node(node); old != nil {
			n.Meta = old.GetMeta()
			return tx.Update(n)
		}
		return tx.Create(n)
	case 2, 3:
		v := service(name, []string{"", "a.test", "A.test=81", "b.test/x=82", "b.test", "b.test/x a.test/x", "not a route"}[r.IntN(7)])
		if labels := v.GetSpec().GetAnnotations().GetLabels(); labels != nil && r.IntN(2) == 0 {
			option := [][2]string{{routes.RedirectLabel, host}, {routes.UsersLabel, "users"}}[r.IntN(2)]
			labels[option[0]] = option[1]
		}
		return put(tx, v)
	case 4:
		if tx.Snapshot().Service(name) == nil {
			return nil
		}
		return tx.Remove(model.Services, name)
	}
	t := task(name+node, name, node, []api.TaskState{api.TaskState_READY, api.TaskState_RUNNING, api.TaskState_FAILED}[r.IntN(3)])
	if r.IntN(2) == 0 {
		t.Annotations = &api.Annotations{Labels: map[string]string{routespec.ExposedPortLabel: "3000"}}
	}
	return put(tx, t)
}

// received is what a node knows from its updates.
type received struct {
	sent         routemap.Sent
	settings     *skepv1.RouterSettings
	services     map[string]*skepv1.RoutedService
	routed       map[string]*skepv1.TaskPorts
	certificates map[string]*skepv1.RouterCertificate
	pages        map[string]*skepv1.MaintenancePage
}

func (r *received) update(m *routemap.Map, nodeID string) {
	u := new(skepv1.NetworkUpdate)
	m.Append(u, nodeID, &r.sent)
	if u.GetRouted() != nil {
		r.routed = u.GetRouted().GetTasks()
	}
	if u.GetRouter().GetComplete() {
		r.settings, r.services, r.certificates = nil, map[string]*skepv1.RoutedService{}, map[string]*skepv1.RouterCertificate{}
		r.pages = map[string]*skepv1.MaintenancePage{}
	}
	r.settings = cmp.Or(u.GetRouter().GetSettings(), r.settings)
	for _, s := range u.GetRouter().GetServices() {
		r.services[s.GetId()] = s
	}
	for _, id := range u.GetRouter().GetRemovedServices() {
		delete(r.services, id)
	}
	for _, c := range u.GetRouter().GetCertificates() {
		r.certificates[c.GetName()] = c
	}
	for _, name := range u.GetRouter().GetRemovedCertificates() {
		delete(r.certificates, name)
	}
	for _, p := range u.GetRouter().GetPages() {
		r.pages[p.GetStack()] = p
	}
	for _, stack := range u.GetRouter().GetRemovedPages() {
		delete(r.pages, stack)
	}
}

func (r *received) equal(o *received) bool {
	return equal(r.settings, o.settings) && maps.EqualFunc(r.services, o.services, equal) && maps.EqualFunc(r.routed, o.routed, equal) &&
		maps.EqualFunc(r.certificates, o.certificates, equal) && maps.EqualFunc(r.pages, o.pages, equal)
}

func equal[T proto.Message](a, b T) bool { return proto.Equal(a, b) }

// Nodes that get an update only when Changes names them know the same as after a new leader's complete update, and so do
// the network policies.
func TestIncrementsAddUp(t *testing.T) {
	slow.Skip(t)
	r, s := rand.New(rand.NewPCG(seed.For(t), 0)), start(t)
	m, _ := routemap.New(s)
	nodes, ports, served := map[string]*received{"n0": {}, "n1": {}, "n2": {}}, map[string][]uint32{}, 0
	for id, n := range nodes {
		n.update(m, id)
	}
	slow := new(received) // falls behind by more than the journal
	for step := range 8000 {
		var events []model.Event
		s, events = write(t, s, func(tx *store.Tx) error { return randomChange(r, tx) })
		changes := m.Apply(s, events)
		maps.Copy(ports, changes.Ports)
		fresh, all := routemap.New(s)
		for v := range s.Services() {
			want := slices.DeleteFunc(routes.Sites(s), func(site routes.Site) bool { return site.Service != v })
			if got := routes.SitesOf(s, v); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("step %d: alone, the site is\n%v\nwant\n%v", step, got, want)
			}
		}
		if step%2500 == 0 {
			want := new(received)
			want.update(fresh, "n0")
			if slow.update(m, "n0"); !slow.equal(want) {
				t.Fatalf("step %d, after a long time:\n%v\nwant\n%v", step, slow, want)
			}
		}
		for id, got := range nodes {
			if changes.Nodes[id] {
				got.update(m, id)
			}
			want := new(received)
			want.update(fresh, id)
			if !got.equal(want) {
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
		engine := &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
		return errors.Join(routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true}), tx.Create(service("web", "a.test")),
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

// A release must cost the leader, and its update of a router, the same among few and many routed services.
func TestCostOfAChangeIsFlat(t *testing.T) {
	cost := func(services int) float64 {
		s, _ := write(t, start(t), func(tx *store.Tx) error {
			engine := &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
			errs := []error{
				routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true}),
				tx.Create(&api.Node{Id: "router", Description: &api.NodeDescription{Engine: engine}}),
			}
			for i := range services {
				id := fmt.Sprint("s", i)
				errs = append(errs, tx.Create(service(id, id+".test=80")), tx.Create(task(id, id, "worker", api.TaskState_RUNNING)))
			}
			return errors.Join(errs...)
		})
		m, _ := routemap.New(s)
		router := new(received)
		router.update(m, "router")
		return testing.AllocsPerRun(10, func() {
			var events []model.Event
			host := fmt.Sprint("v", s.Index(), ".test")
			s, events = write(t, s, func(tx *store.Tx) error { return put(tx, service("s1", host)) })
			m.Apply(s, events)
			if router.update(m, "router"); router.services["s1"].GetRoutes()[0].GetHost() != host {
				t.Fatalf("the router has %v", router.services["s1"])
			}
		})
	}
	if few, many := cost(20), cost(2000); many > 1.5*few {
		t.Errorf("a change costs %.0f allocations among 20 services, and %.0f among 2,000", few, many)
	}
}

// A router that does not know forward authentication must require a password that no user has, on all paths.
func TestOlderRouterRefusesProtectedService(t *testing.T) {
	s, _ := write(t, start(t), func(tx *store.Tx) error {
		v := service("wiki", "wiki.test")
		maps.Copy(v.GetSpec().GetAnnotations().GetLabels(), map[string]string{routes.AuthLabel: "Login.test/check/?a=b", routes.AuthPathsLabel: "/admin"})
		engine := &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
		return errors.Join(tx.Create(v), tx.Create(&api.Node{Id: "n", Description: &api.NodeDescription{Engine: engine}}),
			routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443}))
	})
	m, _ := routemap.New(s)
	var node received
	node.update(m, "n")
	want := &skepv1.RoutedService{
		Id: "wiki", Name: "wiki", Routes: []*skepv1.Route{{Host: "wiki.test"}}, Authenticate: true,
		Auth: &skepv1.ForwardAuth{Host: "login.test", Path: "/check/", Query: "a=b", Paths: []string{"/admin"}},
	}
	if got := node.services["wiki"]; !equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// For the web UI alone, only managers route. No router gets its certificate.
func TestUI(t *testing.T) {
	description := &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}}
	s, _ := write(t, start(t), func(tx *store.Tx) error {
		return errors.Join(
			tx.Create(&api.Node{Id: "manager", Role: api.NodeRole_MANAGER, Description: description}),
			tx.Create(&api.Node{Id: "worker", Description: description}),
			routes.Settings().Put(tx, crand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: &skepv1.UISettings{Host: "a.test"}}),
			certs.Records().Put(tx, crand.Reader, "a.test", &skepv1.HostCertificate{
				Current: &skepv1.HostCertificate_Issued{Chain: []byte("chain"), Key: []byte("key")}, Order: &skepv1.HostCertificate_Order{Token: "t"},
			}))
	})
	m, _ := routemap.New(s)
	if !slices.Equal(slices.Collect(m.RoutingNodes()), []string{"manager"}) {
		t.Error("not exactly the manager routes")
	}
	m.Apply(write(t, s, func(tx *store.Tx) error { return tx.Create(service("web", "b.test a.test/x")) }))
	for _, node := range []string{"manager", "worker"} {
		r := new(received)
		r.update(m, node)
		if r.settings.GetUiHost() != "a.test" || r.settings.GetUiServed() != (node == "manager") || len(r.settings.GetChallenges()) != 1 ||
			len(r.certificates) > 0 || len(r.services["web"].GetRoutes()) != 1 {
			t.Errorf("the %s has %v, %v and %v", node, r.settings, r.services, r.certificates)
		}
	}
}
