package releases_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestHistory: who changed a service and how is known, and any revision comes back, with the credentials of
// today.
func TestHistory(t *testing.T) {
	o, state := fixture.NewOps(t, nil)
	h := releases.NewHistory(o)
	spec := fixture.Service("", "web").GetSpec()
	spec.GetTask().GetContainer().Image = "app:1"
	made, err := o.CreateService(wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "cn=ann"}), &api.CreateServiceRequest{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	id := made.GetService().GetId()
	for _, image := range []string{"app:2", "app:3"} {
		spec = model.Clone(spec)
		spec.GetTask().GetContainer().Image = image
		spec.GetTask().GetContainer().PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: "key"}
		if _, err := o.UpdateService(wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "cn=bob"}),
			&api.UpdateServiceRequest{ServiceId: id, ServiceVersion: fixture.Version(t, state, model.Services, id), Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	list := func() []*skepv1.RevisionInfo {
		resp, err := h.ListRevisions(t.Context(), &skepv1.ListRevisionsRequest{ServiceId: id})
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetRevisions()
	}
	revisions := list()
	if len(revisions) != 3 || revisions[2].GetWho() != "cn=ann" || !revisions[0].GetCurrent() || revisions[1].GetCurrent() {
		t.Fatalf("%v", revisions)
	}
	if c := revisions[0].GetChanges(); len(c) != 1 || c[0].GetFrom() != "app:2" || c[0].GetTo() != "app:3" {
		t.Errorf("the last change is %v", c)
	}
	back := func(req *skepv1.ReturnToRequest) (string, error) {
		req.ServiceId = id
		_, err := h.ReturnTo(t.Context(), req)
		c := state.View().Service(id).GetSpec().GetTask().GetContainer()
		if c.GetPullOptions().GetRegistryAuth() != "key" {
			t.Errorf("after %v the credentials are %q", req, c.GetPullOptions().GetRegistryAuth())
		}
		return c.GetImage(), err
	}
	for _, step := range []struct {
		req  *skepv1.ReturnToRequest
		code codes.Code
		want string
	}{
		{&skepv1.ReturnToRequest{DryRun: true}, codes.OK, "app:3"},
		{&skepv1.ReturnToRequest{}, codes.OK, "app:2"},
		{&skepv1.ReturnToRequest{Number: 1}, codes.OK, "app:1"},
		{&skepv1.ReturnToRequest{Number: 77}, codes.NotFound, "app:1"},
		{&skepv1.ReturnToRequest{Number: 2, ServiceVersion: 1}, codes.FailedPrecondition, "app:1"},
	} {
		image, err := back(step.req)
		if image != step.want || (err != nil) != (step.code != codes.OK) ||
			err != nil && step.code == codes.NotFound && !strings.Contains(err.Error(), "skep history web") {
			t.Errorf("%v: the image is %s, want %s; %v", step.req, image, step.want, err)
		}
	}
	if got := list(); len(got) != 5 || !got[0].GetCurrent() {
		t.Errorf("afterwards there are %v", got)
	}
}

// TestStackHistory: a stack returns to any of its revisions as a whole, as planned or not at all.
func TestStackHistory(t *testing.T) {
	state := fixture.NewState(t)
	o := ops.New(ops.Config{State: state, Membership: fixture.Members{}})
	h := releases.NewHistory(o)
	by := func(who string) context.Context { return wire.WithPrincipal(t.Context(), &skepv1.Person{Who: who}) }
	create := func(who, name, image string) {
		t.Helper()
		spec := fixture.ShopService(name, image, 1)
		spec.Task.Networks = nil
		if _, err := o.CreateService(by(who), &api.CreateServiceRequest{Spec: spec}); err != nil {
			t.Fatal(err)
		}
	}
	create("cn=ann", "shop_web", "web:1")
	create("cn=ann", "shop_old", "old:1")
	if _, err := o.RemoveService(by("cn=bob"),
		&api.RemoveServiceRequest{ServiceId: state.View().IDByName(model.Services, "shop_old")}); err != nil {
		t.Fatal(err)
	}
	create("cn=bob", "shop_new", "new:1")
	command := fixture.Service("run", workload.OneOffPrefix("shop_web")+"x", func(s *api.ServiceSpec) { // not part of any revision
		s.Annotations.Labels = fixture.OfShop("").GetLabels()
		s.Annotations.Labels[workload.RunLabel] = "shop_web"
	})
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return tx.Create(command) }); err != nil {
		t.Fatal(err)
	}
	show := func() string {
		resp, err := h.ListStackRevisions(t.Context(), &skepv1.ListStackRevisionsRequest{Stack: "shop"})
		if err != nil {
			t.Fatal(err)
		}
		var b strings.Builder
		for _, r := range resp.GetRevisions() {
			fmt.Fprint(&b, r.GetNumber(), " ", r.GetWho(), " ", r.GetCurrent())
			for _, s := range r.GetSteps() {
				fmt.Fprint(&b, " ", s.GetAction(), " ", s.GetName())
			}
			fmt.Fprintln(&b)
		}
		return b.String()
	}
	if got, want := show(), "2 cn=bob true create shop_new remove shop_old\n1 cn=ann false\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	plan, err := h.ReturnStackTo(t.Context(), &skepv1.ReturnStackToRequest{Stack: "shop", DryRun: true})
	if err != nil || plan.GetNumber() != 1 {
		t.Fatal(plan, err)
	}
	create("cn=eve", "shop_more", "more:1")
	if _, err := h.ReturnStackTo(t.Context(),
		&skepv1.ReturnStackToRequest{Stack: "shop", Number: 1, PlanId: plan.GetPlan().GetId()}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("an old plan: %v", err)
	}
	if _, err := h.ReturnStackTo(by("cn=dan"), &skepv1.ReturnStackToRequest{Stack: "shop", Number: 1}); err != nil {
		t.Fatal(err)
	}
	var names []string
	for s := range state.View().Services() {
		names = append(names, s.GetSpec().GetAnnotations().GetName())
	}
	slices.Sort(names)
	if fmt.Sprint(names) != "[shop_old shop_web shop_web-run-x]" {
		t.Errorf("afterwards there are %v", names)
	}
	if events := notify.Events(state.View()); len(events) != 1 ||
		events[0].Text != "service shop_old: rolled back to an earlier revision by cn=dan" {
		t.Errorf("the rollback is announced as %+v", events)
	}
	if got, want := show(), "4 cn=dan true create shop_old remove shop_more remove shop_new\n"+
		"3 cn=eve false create shop_more\n"; !strings.HasPrefix(got, want) {
		t.Errorf("afterwards\n%s", got)
	}
	if _, err := h.ListStackRevisions(t.Context(), &skepv1.ListStackRevisionsRequest{Stack: "none"}); status.Code(err) != codes.NotFound &&
		model.KindOf(err) != model.NotFound {
		t.Errorf("a stack that is not there: %v", err)
	}
}

// TestSetPaused: users can pause and resume an update, and nothing else.
func TestSetPaused(t *testing.T) {
	o, state := fixture.NewOps(t, nil, fixture.Service("s1", "web"))
	h := releases.NewHistory(o)
	set := func(paused bool) (string, error) {
		resp, err := h.SetPaused(wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "cn=ann"}),
			&skepv1.SetPausedRequest{ServiceId: "s1", Paused: paused})
		return resp.GetState(), err
	}
	if _, err := set(true); err == nil || !strings.Contains(err.Error(), "web has no update in progress") {
		t.Errorf("pause nothing: %v", err)
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("s1"))
		s.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_UPDATING}
		return tx.Update(s)
	}); err != nil {
		t.Fatal(err)
	}
	if got, err := set(true); got != "paused" || err != nil {
		t.Error(got, err)
	}
	if m := state.View().Service("s1").GetUpdateStatus().GetMessage(); m != "update paused by cn=ann" {
		t.Error(m)
	}
	if got, err := set(false); got != "updating" || err != nil {
		t.Error(got, err)
	}
	if _, err := set(false); err == nil {
		t.Error("what is not paused goes on")
	}
}
