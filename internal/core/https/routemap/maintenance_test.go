package routemap_test

import (
	"crypto/rand"
	"errors"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/https/routemap"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

func labeledService(name, route, stack string) *api.Service {
	v := service(name, route)
	v.Spec.Annotations.Labels[stackname.Label] = stack
	return v
}

func TestMaintenanceReachesTheRoutersOfItsStack(t *testing.T) {
	node := &api.Node{Id: "n", Description: &api.NodeDescription{
		Engine: &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}},
	}}
	s, _ := write(t, start(t), func(tx *store.Tx) error {
		return errors.Join(routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true}), tx.Create(node),
			tx.Create(labeledService("Shop_web", "shop.test=80", "Shop")), tx.Create(task("t", "Shop_web", "n", api.TaskState_RUNNING)),
			tx.Create(labeledService("shop_eu_web", "eu.test=80", "shop_eu")), tx.Create(labeledService("blog_web", "blog.test=80", "shop")))
	})
	m, _ := routemap.New(s)
	got := new(received)
	got.update(m, "n")
	step := func(change func(*store.Tx) error) {
		t.Helper()
		var events []model.Event
		s, events = write(t, s, change)
		if m.Apply(s, events).Nodes["n"] {
			got.update(m, "n")
		}
		ofNewLeader, _ := routemap.New(s)
		want := new(received)
		if want.update(ofNewLeader, "n"); !got.equal(want) {
			t.Fatalf("the node has\n%v\nbut a new leader sends\n%v", got, want)
		}
	}
	step(func(tx *store.Tx) error {
		return maintenance.Records().Put(tx, rand.Reader, "shop", &skepv1.StackMaintenance{Stack: "Shop", Page: []byte("soon")})
	})
	step(func(tx *store.Tx) error { return tx.Create(labeledService("shop_api", "api.test=80", "shop")) })
	for id, want := range map[string]string{"Shop_web": "shop", "shop_api": "shop", "shop_eu_web": "", "blog_web": ""} {
		if r := got.services[id]; r == nil || r.GetMaintenance().GetStack() != want {
			t.Errorf("%s must have the page of %q: %v", id, want, r)
		}
	}
	if web := got.services["Shop_web"]; len(web.GetTasks()) > 0 || len(web.GetMaintenance().GetTasks()) != 1 || m.Unserved("Shop_web") {
		t.Errorf("only routers that know maintenance may find the task: %v", web)
	}
	if string(got.pages["shop"].GetContent()) != "soon" {
		t.Errorf("pages: %v", got.pages)
	}
	step(func(tx *store.Tx) error {
		return tx.Remove(model.Resources, maintenance.Records().Resource(s, "shop").GetId())
	})
	if web := got.services["Shop_web"]; len(web.GetTasks()) != 1 || web.GetMaintenance() != nil || len(got.pages) > 0 {
		t.Errorf("after the maintenance: %v, %v", web, got.pages)
	}
}
