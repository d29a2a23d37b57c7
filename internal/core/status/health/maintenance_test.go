package health_test

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestMaintenanceIsANoteAndNoRouteProblem(t *testing.T) {
	w, task := newRouteWorld(t)
	service := model.Clone(w.state.Service("s"))
	service.Spec.Annotations.Name, service.Spec.Annotations.Labels[stackname.Label] = "shop_web", "shop"
	w.put(0, service)
	w.set(40, task, running, failed, "exit 1")
	w.wantRoute(51, "route-without-task", "503")

	tx := store.Begin(w.state, w.state.Index()+1, at(52))
	if err := maintenance.Records().Put(tx, rand.Reader, "shop", &skepv1.StackMaintenance{Stack: "shop"}); err != nil {
		t.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
	if r := w.wantRoute(53, "", "stack shop is in maintenance"); !r.GetRoute().GetMaintenance() {
		t.Errorf("the route: %v", r)
	}
	notes := evaluate(t, w.input(53), at(53)).GetNotes()
	if !slices.ContainsFunc(notes, func(p *skepv1.Problem) bool {
		return p.GetCode() == problemcode.Maintenance && strings.Contains(p.GetText(), "Skep on n1, n2 is older than 1.3.0")
	}) {
		t.Errorf("no note names the stack and the older routers: %v", notes)
	}
}
