package admission_test

import (
	"crypto/rand"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/jobs"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestBadLabelValueIsRefused(t *testing.T) {
	o, _ := fixture.NewOps(t, nil)
	_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("db", fixture.WithLabel(volumespec.FenceLabel, "yes"))})
	fixture.WantStatus(t, err, codes.InvalidArgument, "service db: label skep.fence=yes must be true or false")
	_, err = o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: &api.NetworkSpec{
		Annotations: &api.Annotations{Name: "front", Labels: map[string]string{netspec.SharedLabel: "yes"}},
	}})
	fixture.WantStatus(t, err, codes.InvalidArgument, "network front: label skep.shared=yes must be true or false")
}

func TestStoredBadLabelValueBlocksNoChange(t *testing.T) {
	fence, shm := fixture.WithLabel(volumespec.FenceLabel, "yes"), fixture.WithLabel("skep.shm-size", "much")
	o, state := fixture.NewOps(t, nil, fixture.Service("id", "db", fence, shm))
	update := func(rollback api.UpdateServiceRequest_Rollback, edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"), Spec: fixture.Spec("db", edits...), Rollback: rollback,
		})
		return err
	}
	const none = api.UpdateServiceRequest_NONE
	fixture.WantStatus(t, update(none, fence, shm, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	fixture.WantStatus(t, update(none, fixture.WithLabel(volumespec.FenceLabel, "on"), shm), codes.InvalidArgument,
		"service db: label skep.fence=on must …")
	fixture.WantStatus(t, update(none, fence, shm, fixture.WithLabel("skep.privileged", "true")), codes.InvalidArgument,
		"service db: to set label skep.privileged, also correct or remove label skep.shm-size=much: …")

	fixed := fixture.WithLabel(volumespec.FenceLabel, "true")
	fixture.WantStatus(t, update(none, fixed), codes.OK, "")
	fixture.WantStatus(t, update(none, fence), codes.InvalidArgument, "service db: label skep.fence=yes must …")
	fixture.WantStatus(t, update(api.UpdateServiceRequest_PREVIOUS, fixed), codes.OK, "")
	if got := state.View().Service("id").GetSpec().GetAnnotations().GetLabels()[volumespec.FenceLabel]; got != "yes" {
		t.Errorf("after the rollback the label is %q", got)
	}
}

func TestReturnToRevisionWithBadLabelValue(t *testing.T) {
	o, state := fixture.NewOps(t, nil, fixture.Service("id", "db", fixture.WithLabel(volumespec.FenceLabel, "yes")))
	if _, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
		ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"),
		Spec: fixture.Spec("db", fixture.WithLabel(volumespec.FenceLabel, "true")),
	}); err != nil {
		t.Fatal(err)
	}
	h := releases.NewHistory(o)
	resp, err := h.ReturnTo(t.Context(), &skepv1.ReturnToRequest{ServiceId: "id", Number: 1, DryRun: true})
	if err != nil {
		t.Fatal(err)
	}
	step := resp.GetPlan().GetSteps()[0]
	if step.GetRefusal() != "" || !slices.Equal(step.GetWarnings(), []string{"service db: label skep.fence=yes must be true or false"}) {
		t.Errorf("the plan is %v", step)
	}
	_, err = h.ReturnTo(t.Context(), &skepv1.ReturnToRequest{ServiceId: "id", Number: 1})
	fixture.WantStatus(t, err, codes.OK, "")
}

func TestUnknownLabelOfNetworkIsRefused(t *testing.T) {
	o, _ := fixture.NewOps(t, nil)
	network := &api.NetworkSpec{Annotations: fixture.OfShop("shop_default")}
	network.Annotations.Labels["skep.close"] = "true"
	_, err := o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: network})
	fixture.WantStatus(t, err, codes.InvalidArgument,
		"network shop_default: label skep.close is unknown and has no effect: did you mean skep.closed?")
}

func TestOnlyNewIgnoredLabelsAreRefused(t *testing.T) {
	o, state := fixture.NewOps(t, nil, fixture.Service("id", "db", fixture.WithLabel("skep.stays", "true")))
	update := func(edit func(*api.ServiceSpec)) error {
		stored := state.View().Service("id")
		spec := model.Clone(stored.GetSpec())
		edit(spec)
		_, err := o.UpdateService(t.Context(),
			&api.UpdateServiceRequest{ServiceId: "id", ServiceVersion: stored.GetMeta().GetVersion(), Spec: spec})
		return err
	}
	fixture.WantStatus(t, update(fixture.WithLabel("other", "1")), codes.OK, "")
	fixture.WantStatus(t, update(fixture.WithLabel("skep.secrets.env", "A")), codes.InvalidArgument,
		"service db: label skep.secrets.env is unknown and has no effect: did you mean skep.secret.env?")
	onContainers := fixture.WithContainer(func(c *api.ContainerSpec) { c.Labels = map[string]string{"skep.backup": "@daily"} })
	fixture.WantStatus(t, update(onContainers), codes.InvalidArgument,
		"service db: label skep.backup is on its containers, where it has no effect: put it on the service …")
	_, err := jobs.New(state, rand.Reader).RunCommand(t.Context(), &skepv1.RunCommandRequest{ServiceId: "id", Command: []string{"ls"}})
	fixture.WantStatus(t, err, codes.OK, "")
}
