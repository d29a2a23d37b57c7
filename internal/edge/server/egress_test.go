package server_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// TestEgressLabelAlias checks that skep.egress behaves like any label, and is stored under the name that every version
// enforces.
func TestEgressLabelAlias(t *testing.T) {
	d, ctx := newDaemon(t, false), t.Context()
	c := newClient(t, d)
	must[client.SwarmInitResult](t)(c.SwarmInit(ctx, client.SwarmInitOptions{ListenAddr: "0.0.0.0:2377"}))
	// want checks the value that is enforced, and the labels that clients see.
	want := func(enforced string, shown map[string]string) swarm.Service {
		t.Helper()
		s := must[client.ServiceInspectResult](t)(c.ServiceInspect(ctx, "web", client.ServiceInspectOptions{})).Service
		if diff := cmp.Diff(shown, s.Spec.Labels); diff != "" {
			t.Error(diff)
		}
		if got := d.state.View().Service(s.ID).GetSpec().GetAnnotations().GetLabels()["skep.outward"]; got != enforced {
			t.Errorf("%q is enforced, want %q", got, enforced)
		}
		return s
	}
	update := func(s swarm.Service) {
		t.Helper()
		must[client.ServiceUpdateResult](t)(c.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec}))
	}
	spec := simpleService("web", 0)
	spec.Labels = map[string]string{"skep.egress": "none"}
	if created := must[client.ServiceCreateResult](t)(c.ServiceCreate(ctx,
		client.ServiceCreateOptions{Spec: spec})); len(created.Warnings) > 0 {
		t.Errorf("warnings: %q", created.Warnings)
	}
	s := want("none", spec.Labels)
	delete(s.Spec.Labels, "skep.egress")
	update(s)
	s = want("", map[string]string{})
	s.Spec.Labels["skep.outward"] = "none"
	update(s)
	s = want("none", map[string]string{"skep.outward": "none"})
	s.Spec.Labels["skep.egress"] = "192.0.2.0/24"
	update(s)
	want("192.0.2.0/24", map[string]string{"skep.egress": "192.0.2.0/24"})

	// A manager of an older version passes the alias on to the leader.
	unconverted := must[*api.ServiceSpec](t)(convert.StoreServiceSpec(simpleService("other", 0), nil))
	unconverted.Annotations.Labels = map[string]string{"skep.egress": "none"}
	_, err := api.NewControlClient(d.conn).CreateService(ctx, &api.CreateServiceRequest{Spec: unconverted})
	if err == nil || !strings.Contains(err.Error(), "differs from skep.outward") {
		t.Errorf("an unconverted alias: %v", err)
	}
}
