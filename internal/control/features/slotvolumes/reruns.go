package slotvolumes

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/reruns"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// dismissRerun completes the result of a dismissal if its service is a migration that the next deployment would run again.
func (o *Server) dismissRerun(
	ctx context.Context, selector *skepv1.SlotSelector, resp *skepv1.SlotVolumesResponse, failure error,
) (*skepv1.SlotVolumesResponse, error) {
	if selector.Slot != nil || failure != nil && status.Code(failure) != codes.NotFound {
		return resp, failure
	}
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	service := s.Service(s.IDByName(model.Services, selector.GetService())) // nil outside the user's scope
	if reruns.Of(s, stackname.FromLabel(service.GetSpec().GetAnnotations()))[model.NameOf(service)] == "" {
		return resp, failure
	}
	if _, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error { return reruns.Dismiss(tx, o.random, service) }); err != nil {
		return nil, wire.ToStatus(err)
	}
	resp = cmp.Or(resp, new(skepv1.SlotVolumesResponse))
	resp.DismissedRerun = true
	return resp, nil
}
