package policies_test

import (
	"crypto/rand"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// change allows and withdraws consents and returns those that are given.
func change(t *testing.T, c *policies.Consents, allow, disallow []string) map[string][]string {
	t.Helper()
	resp, err := c.ChangeConsents(t.Context(), &skepv1.ChangeConsentsRequest{Allow: allow, Disallow: disallow})
	if err != nil {
		t.Fatal(err)
	}
	given := map[string][]string{}
	for _, info := range resp.GetConsents() {
		if info.GetAllowed() {
			given[info.GetName()] = info.GetServices()
		}
	}
	return given
}

// TestConsent follows a service that wants a power over its nodes through the life of the consent.
func TestConsent(t *testing.T) {
	state := fixture.NewState(t)
	o := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)})
	consents := policies.NewConsents(state, rand.Reader)
	create := func(name string, edits ...func(*api.ServiceSpec)) error {
		_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
		return err
	}
	refusal := "service db: label skep.privileged=true needs an administrator's consent, which this swarm has not given: " +
		"run `skep allow privileged`"
	fixture.WantStatus(t, create("db", fixture.WithLabel("skep.privileged", "true")), codes.PermissionDenied, refusal)
	fixture.WantStatus(t,
		create("plain", fixture.WithLabel("skep.privileged", "false"), fixture.WithLabel("skep.shm-size", "1g")), codes.OK, "")
	if given := change(t, consents, []string{"privileged", "devices"}, nil); len(given) != 2 {
		t.Errorf("given: %v", given)
	}
	fixture.WantStatus(t, create("db", fixture.WithLabel("skep.privileged", "true")), codes.OK, "")
	if given := change(t, consents, nil, []string{"devices"}); len(given) != 1 || len(given["privileged"]) != 1 ||
		given["privileged"][0] != "db" {
		t.Errorf("given: %v", given)
	}
	if given := change(t, consents, nil, []string{"privileged"}); len(given) != 0 {
		t.Errorf("given: %v", given)
	}
	db := state.View().Service(state.View().IDByName(model.Services, "db"))
	update := func(edits ...func(*api.ServiceSpec)) error {
		stored := state.View().Service(db.GetId())
		next := model.Clone(stored.GetSpec())
		for _, edit := range edits {
			edit(next)
		}
		_, err := o.UpdateService(t.Context(),
			&api.UpdateServiceRequest{ServiceId: db.GetId(), ServiceVersion: stored.GetMeta().GetVersion(), Spec: next})
		return err
	}
	fixture.WantStatus(t, update(func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	fixture.WantStatus(t, update(fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "busybox:2" })), codes.PermissionDenied, refusal)
	fixture.WantStatus(t, update(fixture.WithLabel("skep.privileged", "false")), codes.OK, "")
	stored := state.View().Service(db.GetId())
	_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
		ServiceId: db.GetId(), ServiceVersion: stored.GetMeta().GetVersion(), Spec: stored.GetSpec(), Rollback: api.UpdateServiceRequest_PREVIOUS,
	})
	fixture.WantStatus(t, err, codes.PermissionDenied, refusal)
}

func TestConsentRefuses(t *testing.T) { synctest.Test(t, testConsentRefuses) } // a request waits for a feature level

func testConsentRefuses(t *testing.T) {
	state := fixture.NewState(t)
	consents := policies.NewConsents(state, rand.Reader)
	_, err := consents.ChangeConsents(t.Context(), &skepv1.ChangeConsentsRequest{Allow: []string{"everything"}})
	fixture.WantStatus(t, err, codes.InvalidArgument, `there is no consent "everything": choose from privileged, devices, host-namespaces, plugins, builds`)
}

func TestOptionsOfServices(t *testing.T) {
	o, _ := fixture.NewOps(t, nil)
	for want, edits := range map[string][]func(*api.ServiceSpec){
		"service web: label skep.shm-size=much: must be a number of bytes, such as 67108864, 64m or 1g": {
			fixture.WithLabel("skep.shm-size", "much"),
		},
		"label skep.cpu-quota and the CPU limit of the service exclude each other: keep one of them": {
			fixture.WithLabel("skep.cpu-quota", "50000"),
			func(s *api.ServiceSpec) {
				s.Task.Resources = &api.ResourceRequirements{Limits: &api.Resources{NanoCpus: 1e9}}
			},
		},
	} {
		_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("web", edits...)})
		fixture.WantStatus(t, err, codes.InvalidArgument, want)
	}
}
