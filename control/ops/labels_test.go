package ops_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

func TestBadLabelValueIsRefused(t *testing.T) {
	o, _ := newOps(t, nil)
	_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec("db", label(model.FenceLabel, "yes"))})
	wantStatus(t, err, codes.InvalidArgument, "service db: label skep.fence=yes must be true or false")
	_, err = o.CreateNetwork(t.Context(), &api.CreateNetworkRequest{Spec: &api.NetworkSpec{
		Annotations: &api.Annotations{Name: "front", Labels: map[string]string{model.SharedLabel: "yes"}},
	}})
	wantStatus(t, err, codes.InvalidArgument, "network front: label skep.shared=yes must be true or false")
}

func TestStoredBadLabelValueBlocksNoChange(t *testing.T) {
	fence, shm := label(model.FenceLabel, "yes"), label("skep.shm-size", "much")
	o, state := newOps(t, nil, service("id", "db", fence, shm))
	update := func(rollback api.UpdateServiceRequest_Rollback, edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: version(t, state, model.Services, "id"), Spec: spec("db", edits...), Rollback: rollback,
		})
		return err
	}
	const none = api.UpdateServiceRequest_NONE
	wantStatus(t, update(none, fence, shm, func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 3 }), codes.OK, "")
	wantStatus(t, update(none, label(model.FenceLabel, "on"), shm), codes.InvalidArgument, "service db: label skep.fence=on must …")
	wantStatus(t, update(none, fence, shm, label("skep.privileged", "true")), codes.InvalidArgument,
		"service db: to set label skep.privileged, also correct or remove label skep.shm-size=much: …")

	fixed := label(model.FenceLabel, "true")
	wantStatus(t, update(none, fixed), codes.OK, "")
	wantStatus(t, update(none, fence), codes.InvalidArgument, "service db: label skep.fence=yes must …")
	wantStatus(t, update(api.UpdateServiceRequest_PREVIOUS, fixed), codes.OK, "")
	if got := state.View().Service("id").GetSpec().GetAnnotations().GetLabels()[model.FenceLabel]; got != "yes" {
		t.Errorf("after the rollback the label is %q", got)
	}
}
