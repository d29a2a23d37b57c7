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

// dismissAnonymous also dismisses the files that end with the tasks of a service. resp and failure are the result for its
// records, which it need not have.
func (o *Server) dismissAnonymous(
	ctx context.Context, selector *skepv1.SlotSelector, resp *skepv1.SlotVolumesResponse, failure error,
) (*skepv1.SlotVolumesResponse, error) {
	if selector.Slot != nil || failure != nil && status.Code(failure) != codes.NotFound {
		return resp, failure
	}
	paths, err := o.dismissPaths(ctx, selector.GetService(), func(v *skepv1.AnonymousVolume) bool { return !v.GetKept() })
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if len(paths) == 0 {
		return resp, failure
	}
	resp = cmp.Or(resp, new(skepv1.SlotVolumesResponse))
	resp.DismissedPaths = paths
	return resp, nil
}

// startFresh lets each new image of a service delete the files in those of its implicit volumes that have no database.
func (o *Server) startFresh(ctx context.Context, selector *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	if selector.Slot != nil {
		return nil, wire.ToStatus(model.Invalidf("all replicas of service %s start fresh together: leave the slot out", selector.GetService()))
	}
	isDisposable := func(v *skepv1.AnonymousVolume) bool { return v.GetPath() != anonymous.Layer && v.GetExample() == "" }
	paths, err := o.dismissPaths(ctx, selector.GetService(), isDisposable)
	if err == nil && len(paths) == 0 {
		err = model.Invalidf("service %s has no running task with files in an anonymous volume, other than a database: "+
			"to discard those too, mount a tmpfs there", selector.GetService())
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.SlotVolumesResponse{DismissedPaths: paths}, nil
}

// dismissPaths dismisses the selected paths among those that the tasks of a service have written to, and returns them.
func (o *Server) dismissPaths(ctx context.Context, name string, selects func(*skepv1.AnonymousVolume) bool) (paths []string, _ error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, err
	}
	service := s.Service(s.IDByName(model.Services, name))
	if service == nil || o.MeasureAnonymous == nil { // the service may be outside the user's scope
		return nil, nil
	}
	for _, v := range anonymous.Written(o.MeasureAnonymous(ctx, anonymous.Running(s, service.GetId()))) {
		if selects(v) {
			paths = append(paths, v.GetPath())
		}
	}
	if len(paths) == 0 {
		return nil, nil
	}
	_, err = o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		return anonymous.Dismiss(tx, o.random, model.NameOf(service), paths)
	})
	return paths, err
}
