package dispatcher

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

// routeRig is a term in which n1 has a router and n2 runs the task t1 of a service with a route, in a closed network.
type routeRig struct {
	*rig

	sessions map[string]string
	streams  map[string]*call[skepv1.NetworkUpdate]
}

func withRoute(t *testing.T, test func(routeRig)) {
	t.Helper()
	network := anOverlay("back", "back")
	network.Spec.Annotations.Labels = map[string]string{netspec.ClosedLabel: "true"}
	service := &api.Service{Id: "service", Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web", Labels: map[string]string{routes.Label: "shop.test"}},
		Task:        &api.TaskSpec{Networks: []*api.NetworkAttachmentConfig{{Target: "back"}}},
	}}
	inTerm(t, func(plain *rig) {
		r := routeRig{plain, map[string]string{}, map[string]*call[skepv1.NetworkUpdate]{}}
		for _, node := range []string{"n1", "n2"} {
			_, r.sessions[node] = r.register(node)
		}
		r.update(func(tx *store.Tx) error {
			var errs []error
			for _, id := range []string{"n1", "n2"} {
				n := model.Clone(tx.Snapshot().Node(id))
				n.Description.Engine = &api.EngineDescription{
					Labels:  map[string]string{routespec.RouterLabel: "true"},
					Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
				}
				if id == "n1" {
					n.Attachments = []*api.NetworkAttachment{{Network: network, Addresses: []string{"10.0.1.9/24"}}}
				}
				errs = append(errs, tx.Update(n))
			}
			settings := &skepv1.HTTPSSettings{Enabled: true, HttpPort: 80, HttpsPort: 443, Constraints: []string{"node.id==n1"}}
			return errors.Join(append(errs, routes.Settings().Put(tx, rand.Reader, settings))...)
		})
		synctest.Wait()
		for node, session := range r.sessions {
			r.streams[node] = r.watch(node, session)
		}
		test(r)
	}, network, service, onNetwork("t1", "n2", "back"))
}

func (r routeRig) programmed(node string, req *skepv1.ProgrammedRequest) {
	r.Helper()
	req.SessionId = r.sessions[node]
	if _, err := r.d.Networks().Programmed(r.as(node), req); err != nil {
		r.Fatal(err)
	}
}

// expose answers the question for the task's port, and returns the resulting updates of both nodes.
func (r routeRig) expose() (router, worker *skepv1.NetworkUpdate) {
	r.Helper()
	first, asked := r.streams["n1"].next(), r.streams["n2"].next()
	if got := first.GetRouter(); len(got.GetSettings().GetLinks()) != 1 || len(got.GetServices()) != 1 || len(got.GetServices()[0].GetTasks()) != 0 {
		r.Errorf("the router's first update, before the task's port is known: %v", got)
	}
	if got := asked.GetRouter(); !asked.GetRouted().GetTasks()["t1"].GetAskExposed() || got.GetSettings() != nil || len(got.GetServices()) > 0 {
		r.Errorf("the first update of a node that does not route: %v", asked)
	}
	r.programmed("n1", &skepv1.ProgrammedRequest{Version: first.GetVersion(), ExposedPorts: map[string]uint32{"t1": 1}}) // not its task
	r.programmed("n2", &skepv1.ProgrammedRequest{Version: asked.GetVersion(), ExposedPorts: map[string]uint32{"t1": 3000}})
	return r.streams["n1"].latest(), r.streams["n2"].latest()
}

func TestRoutersGetTasksAtTheExposedPort(t *testing.T) {
	withRoute(t, func(r routeRig) {
		router, worker := r.expose()
		if tasks := router.GetRouter().GetServices()[0].GetTasks(); len(tasks) != 1 || tasks[0].GetPort() != 3000 || tasks[0].GetAddress() != "10.0.1.2" {
			t.Errorf("the router's tasks: %v", tasks)
		}
		if !slices.ContainsFunc(worker.GetPolicies()[0].GetSources(), func(s *skepv1.AllowedSource) bool {
			return s.GetServiceId() == routespec.RouterService && len(s.GetPorts()) == 1 && s.GetPorts()[0].GetFrom() == 3000
		}) {
			t.Errorf("the closed network does not admit the router at that port only: %v", worker.GetPolicies())
		}
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		if err := r.d.AwaitRouters(ctx, router.GetVersion()); err == nil {
			t.Error("AwaitRouters returned before the router had the update")
		}
		r.programmed("n1", &skepv1.ProgrammedRequest{Version: router.GetVersion()})
		if err := r.d.AwaitRouters(r.Context(), router.GetVersion()); err != nil {
			t.Error(err)
		}
		r.update(func(tx *store.Tx) error { return routes.Settings().Put(tx, rand.Reader, new(skepv1.HTTPSSettings)) })
		if got := r.streams["n1"].latest().GetRouter(); !got.GetComplete() || got.GetSettings() != nil {
			t.Errorf("the router is not stopped: %v", got)
		}
	})
}

// A new leader has no stream to any router at first.
func TestDisconnectedRouterIsAwaited(t *testing.T) {
	for name, then := range map[string]func(routeRig){
		"until it has the state": func(r routeRig) {
			r.programmed("n1", &skepv1.ProgrammedRequest{Version: r.watch("n1", r.sessions["n1"]).next().GetVersion()})
		},
		"until its node is down": func(r routeRig) {
			r.update(func(tx *store.Tx) error {
				n := model.Clone(tx.Snapshot().Node("n1"))
				n.Status.State = api.NodeStatus_DOWN
				return tx.Update(n)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRoute(t, func(r routeRig) {
				r.streams["n1"].end()
				synctest.Wait()
				done := make(chan error, 1)
				go func() { done <- r.d.AwaitRouters(r.Context(), r.state.View().Index()) }()
				if synctest.Wait(); len(done) > 0 {
					r.Fatal("AwaitRouters did not wait")
				}
				then(r)
				if synctest.Wait(); len(done) == 0 {
					r.Fatal("AwaitRouters still waits")
				}
				if err := <-done; err != nil {
					r.Error(err)
				}
			})
		})
	}
}

func TestTaskIsWithdrawnAfterItsLastRequest(t *testing.T) {
	withRoute(t, func(r routeRig) {
		r.expose()
		r.edit("t1", func(task *api.Task) { task.DesiredState = api.TaskState_SHUTDOWN })
		u := r.streams["n1"].latest()
		if services := u.GetRouter().GetServices(); len(services) != 1 || len(services[0].GetTasks()) > 0 {
			t.Fatalf("the task still gets requests: %v", u)
		}
		r.programmed("n2", &skepv1.ProgrammedRequest{Version: r.streams["n2"].latest().GetVersion()})
		r.programmed("n1", &skepv1.ProgrammedRequest{Version: u.GetVersion(), BusyTasks: []string{"t1"}})
		if got := r.streams["n2"].latest(); len(got.GetWithdrawn()) > 0 || !slices.Equal(got.GetDraining(), []string{"t1"}) {
			t.Errorf("with a request in flight: %v", got)
		}
		r.programmed("n1", &skepv1.ProgrammedRequest{Version: u.GetVersion()})
		if got := r.streams["n2"].latest(); !slices.Equal(got.GetWithdrawn(), []string{"t1"}) {
			t.Errorf("after the last request: %v", got)
		}
	})
}

func TestDrainIsShortWhileNoTaskServes(t *testing.T) {
	for name, c := range map[string]struct {
		desired api.TaskState
		// other adds a task that serves; late keeps the router from confirming the withdrawal.
		other, late, short bool
	}{
		"the only task":           {desired: api.TaskState_SHUTDOWN, short: true},
		"beside another":          {desired: api.TaskState_SHUTDOWN, other: true},
		"a router that is behind": {desired: api.TaskState_SHUTDOWN, late: true},
		"a task that is removed":  {desired: api.TaskState_REMOVE},
	} {
		t.Run(name, func(t *testing.T) {
			withRoute(t, func(r routeRig) {
				before, _ := r.expose()
				if c.other {
					r.update(func(tx *store.Tx) error {
						other := model.Clone(tx.Snapshot().Task("t1"))
						other.Id, other.Meta, other.Slot = "t2", nil, 2
						other.Networks[0].Addresses = []string{"10.0.1.3/24"}
						return tx.Create(other)
					})
				}
				r.edit("t1", func(task *api.Task) { task.DesiredState = c.desired })
				busy := &skepv1.ProgrammedRequest{Version: r.streams["n1"].latest().GetVersion(), BusyTasks: []string{"t1"}}
				r.programmed("n2", &skepv1.ProgrammedRequest{Version: r.streams["n2"].latest().GetVersion()})
				if c.late {
					r.programmed("n1", &skepv1.ProgrammedRequest{Version: before.GetVersion(), BusyTasks: []string{"t1"}})
				} else {
					r.programmed("n1", busy)
				}
				r.streams["n2"].latest()
				time.Sleep(unservedDrain - time.Millisecond)
				r.streams["n2"].quiet()
				time.Sleep(time.Millisecond)
				if !c.short {
					time.Sleep(time.Second)
					r.streams["n2"].quiet()
				}
				switch {
				case c.other:
					r.edit("t2", func(task *api.Task) { task.DesiredState = api.TaskState_SHUTDOWN })
				case c.late:
					r.programmed("n1", busy)
				case !c.short:
					return
				}
				if got := r.streams["n2"].latest(); !slices.Contains(got.GetWithdrawn(), "t1") {
					t.Errorf("the task still waits: %v", got)
				}
			})
		})
	}
}

func TestConfirmRoutersNamesThoseBehind(t *testing.T) {
	withRoute(t, func(r routeRig) {
		r.streams["n1"].end()
		synctest.Wait()
		ctx, cancel := context.WithTimeout(r.Context(), time.Second)
		defer cancel()
		if behind, err := r.d.ConfirmRouters(ctx, r.state.View().Index()); err != nil || !slices.Equal(behind, []string{"n1"}) {
			r.Errorf("behind: %q, %v", behind, err)
		}
	})
}
