package health_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

// newRouteWorld returns a world whose service has a route and a task, and whose nodes have routers.
func newRouteWorld(t *testing.T) (w *world, taskID string) {
	t.Helper()
	w = newWorld(t, func(s *api.ServiceSpec) {
		s.Annotations.Labels = map[string]string{routes.Label: "shop.test/api=8000", routes.AllowLabel: "192.0.2.0/24"}
		s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "net"}}
	})
	network := &api.Network{Id: "net", Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "back"}}, DriverState: &api.Driver{Name: "overlay"}}
	w.put(0, network)
	attached := []*api.NetworkAttachment{{Network: network, Addresses: []string{"10.0.1.2/24"}}}
	for _, id := range []string{"n1", "n2"} {
		w.node(0, id, func(n *api.Node) {
			n.Description.Engine.Labels[routespec.RouterLabel], n.Attachments = "true", attached
		})
	}
	task := model.Clone(w.state.Task(w.add(0, 1, "n1", running, running)))
	task.Networks = attached
	w.put(0, task)
	w.setHTTPS(&skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443})
	return w, task.GetId()
}

func (w *world) setHTTPS(settings *skepv1.HTTPSSettings) {
	tx := store.Begin(w.state, w.state.Index()+1, at(0))
	if err := errors.Join(routes.Settings().Put(tx, rand.Reader, settings)); err != nil {
		w.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

// wantRoute checks the problem with the routes at a time, as "code: part of its text" or "", and what explain says.
func (w *world) wantRoute(second int, problem, note string) *skepv1.ExplainRouteResponse {
	w.Helper()
	var got string
	for _, p := range evaluate(w.T, w.input(second), at(second)).GetDetails() {
		if strings.HasPrefix(p.GetCode(), "route") {
			got += p.GetCode() + ": " + p.GetText()
		}
	}
	if code, text, _ := strings.Cut(problem, ": "); !strings.HasPrefix(got, code) || !strings.Contains(got, text) || problem == "" && got != "" {
		w.Errorf("at %d s: %q, want %q", second, got, problem)
	}
	answer := health.ExplainRoute(w.input(second), "shop.test", "/api/orders", at(second))
	if !strings.Contains(strings.Join(answer.GetNotes(), "\n"), note) {
		w.Errorf("at %d s, explain says %q, want %q", second, answer.GetNotes(), note)
	}
	return answer
}

func TestRouteWithoutTask(t *testing.T) {
	w, task := newRouteWorld(t)
	if r := w.wantRoute(20, "", "the last hop is unencrypted HTTP/1.1 in network back"); r.GetRoute().GetReady() != 1 || r.GetServingNodes() != 2 {
		t.Errorf("a working route: %v", r)
	}
	if r := health.ExplainRoute(w.input(20), "shop.test", "/apis", at(20)); r.GetRoute() != nil || !strings.Contains(r.String(), "404") {
		t.Errorf("another path: %v", r)
	}
	w.report(20, "n1", &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{
		{TaskId: task, Kind: skepv1.TaskFault_KIND_NOT_LISTENING, Detail: "port 8000, only at port 80"},
	}})
	w.wantRoute(21, "", "only at port 80")
	if r := w.wantRoute(31, "route-port-closed: does not listen at port 8000, only at port 80", "502"); r.GetRoute().GetReady() != 0 {
		t.Errorf("a task that does not listen is ready: %v", r)
	}
	w.set(40, task, running, failed, "exit 1")
	w.wantRoute(41, "", "responds with 503")
	w.wantRoute(51, "route-without-task: https://shop.test/api has no ready task and responds with 503: the service runs 0 of 1", "503")
}

func TestRouterFaults(t *testing.T) {
	w, _ := newRouteWorld(t)
	w.report(20, "n1", &skepv1.NodeReport{RouterError: "port 443 is in use", RouterErrorSince: timestamppb.New(at(3620))})
	if r := w.wantRoute(31, "router-error: node n1 has a fault: port 443 is in use", "port 443 is in use"); r.GetServingNodes() != 1 {
		t.Errorf("one of two routers works: %v", r)
	}
	w.report(40, "n1", new(skepv1.NodeReport))
	w.node(40, "n2", func(n *api.Node) { n.Attachments = nil })
	w.wantRoute(41, "", "has no address in network back")
	w.wantRoute(51, "router-error: node n2 has no address in network back", "larger subnet")
	w.setHTTPS(&skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Constraints: []string{"node.labels.edge==true"}})
	w.wantRoute(52, "router-missing: matches node.labels.edge==true", "no node serves")
	w.setHTTPS(new(skepv1.HTTPSSettings))
	w.wantRoute(53, "route-not-served: HTTPS is disabled", "not enabled")
}

func TestRouteOfLostNodeIsAConsequence(t *testing.T) {
	w, _ := newRouteWorld(t)
	w.node(100, "n1", inState(api.NodeStatus_DOWN))
	w.want(200, health.Down, "node-down: https://shop.test/api has no ready task")
}

func TestAuthServerProblems(t *testing.T) {
	w, taskID := newRouteWorld(t)
	protected := model.Clone(w.state.Service(w.state.Task(taskID).GetServiceId()))
	protected.Spec.Annotations.Labels[routes.AuthLabel] = "login.test/check"
	w.put(20, protected)
	w.wantRoute(31, "route-auth-missing: at login.test/check is missing: deploy a service", "is missing")
	if p := evaluate(t, w.input(31), at(31)).GetDetails()[0]; p.GetSince() != nil {
		t.Errorf("the problem has the age of the protected service, although the server may have been removed later: %v", p)
	}

	server := &api.Service{Id: "login", Spec: model.Clone(protected).GetSpec()}
	server.Spec.Annotations = &api.Annotations{Name: "login", Labels: map[string]string{routes.Label: "login.test=80"}}
	w.put(40, server)
	w.wantRoute(41, "route-auth-missing: service login, which lacks the label skep.https.auth-server", "is missing")
	server = model.Clone(w.state.Service("login"))
	server.Spec.Annotations.Labels[routes.AuthServerLabel] = "true"
	w.put(50, server)
	w.wantRoute(70, "route: route-auth-failing", "login.test/check has no ready task: see `skep explain https://login.test`")
}
