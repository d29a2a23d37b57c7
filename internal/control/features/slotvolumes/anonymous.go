package slotvolumes

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// dismissAnonymous also dismisses the anonymous volumes that a service has written to. resp and failure are the result
// for its records, which it need not have.
func (o *Server) dismissAnonymous(
	ctx context.Context, selector *skepv1.SlotSelector, resp *skepv1.SlotVolumesResponse, failure error,
) (*skepv1.SlotVolumesResponse, error) {
	if o.MeasureAnonymous == nil || selector.Slot != nil || failure != nil && status.Code(failure) != codes.NotFound {
		return resp, failure
	}
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	service := s.Service(s.IDByName(model.Services, selector.GetService()))
	if service == nil { // or outside the user's scope
		return resp, failure
	}
	var paths []string
	for _, v := range anonymous.Written(o.MeasureAnonymous(ctx, anonymous.Running(s, service.GetId()))) {
		paths = append(paths, v.GetPath())
	}
	if len(paths) == 0 {
		return resp, failure
	}
	_, err = o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		return anonymous.Dismiss(tx, o.random, model.NameOf(service), paths)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp = cmp.Or(resp, new(skepv1.SlotVolumesResponse))
	resp.DismissedPaths = paths
	return resp, nil
}
