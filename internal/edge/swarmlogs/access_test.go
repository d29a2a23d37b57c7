package swarmlogs

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// createRouted creates the service web with a route and a task on the router n1, and the service mail without a route
// and with a task on n2.
func createRouted(tx *store.Tx) error {
	ready := &api.NodeStatus{State: api.NodeStatus_READY}
	router := &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
	web, mail := &api.Annotations{Name: "web", Labels: map[string]string{routes.Label: "web.test"}}, &api.Annotations{Name: "mail"}
	return errors.Join(
		routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true}),
		tx.Create(&api.Node{Id: "n1", Description: &api.NodeDescription{Hostname: "n1", Engine: router}, Status: ready}),
		tx.Create(&api.Node{Id: "n2", Description: &api.NodeDescription{Hostname: "n2"}, Status: ready}),
		tx.Create(&api.Service{Id: "s1", Spec: &api.ServiceSpec{Annotations: web}}),
		tx.Create(&api.Service{Id: "s2", Spec: &api.ServiceSpec{Annotations: mail}}),
		tx.Create(&api.Task{Id: "t1", ServiceId: "s1", NodeId: "n1", Slot: 1, ServiceAnnotations: web}),
		tx.Create(&api.Task{Id: "t2", ServiceId: "s2", NodeId: "n2", Slot: 1, ServiceAnnotations: mail}),
	)
}

func TestAccessLogsBesideTasks(t *testing.T) {
	first := func(_ context.Context, q *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
		if !q.GetHttps() {
			send(lines("t1", "1 begun", "4 cleaned up"))
			return nil
		}
		if q.GetArchived() || !slices.Equal(q.GetServiceIds(), []string{"s1"}) {
			t.Errorf("the router is asked for %v", q)
		}
		m := lines("s1", "3 GET")
		m.Lines[0].ServiceId = "s1"
		send(m)
		return nil
	}
	second := func(_ context.Context, _ *skepv1.LogQuery, send func(*skepv1.LogLines)) error {
		send(lines("t2", "2 sent"))
		return nil
	}
	for _, c := range []struct {
		name, query string
		nodes       map[string][]script
		want        []string
	}{
		{
			"both", "of=web&of=mail&withhttps=1",
			map[string][]script{"n1": {first, first}, "n2": {second}},
			[]string{"web.1@n1 | 1 begun", "mail.1@n2 | 2 sent", "web@n1 | 3 GET", "web.1@n1 | 4 cleaned up"},
		},
		{"only the router", "of=web&of=mail&https=1", map[string][]script{"n1": {first}}, []string{"web@n1 | 3 GET"}},
		{"no route", "of=mail&withhttps=1", map[string][]script{"n2": {second}}, []string{"mail.1@n2 | 2 sent"}},
		{"a silent node is reported once", "of=web&withhttps=1", nil, []string{"node n1 does not answer: its lines are missing --"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &swarm{Memory: replica.NewMemory(store.Empty()), nodes: c.nodes}
				if _, err := s.Update(t.Context(), createRouted); err != nil {
					t.Fatal(err)
				}
				response := httptest.NewRecorder()
				request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?format=text&find=x&"+c.query, nil)
				if err := New(s).Serve(response, request); err != nil {
					t.Fatal(err)
				}
				var got []string
				for line := range strings.Lines(response.Body.String()) {
					_, withoutTime, _ := strings.Cut(strings.TrimSpace(line), " ")
					got = append(got, withoutTime)
				}
				if diff := cmp.Diff(c.want, got); diff != "" {
					t.Error(diff)
				}
			})
		})
	}
}
