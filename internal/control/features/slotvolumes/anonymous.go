package slotvolumes

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// dismissAnonymous also dismisses the files that a service has written outside the volumes that its user has named. resp
// and failure are the result for its records, which it need not have.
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
	written := anonymous.Written(o.MeasureAnonymous(ctx, anonymous.Running(s, service.GetId())))
	paths := disposablePaths(written, anonymous.Dismissed(s, model.NameOf(service)), resp)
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

// disposablePaths returns the paths that a dismissal is about. The next image deletes the files of a dismissed implicit
// volume, so one counts only if it has no database, and status has advised the command for nothing else.
func disposablePaths(written []*skepv1.AnonymousVolume, dismissed []string, resp *skepv1.SlotVolumesResponse) (paths []string) {
	hasLeftCopies := slices.ContainsFunc(resp.GetSlots(), func(slot *skepv1.SlotVolumes) bool { return len(slot.GetOthers()) > 0 })
	hasLostFiles := slices.ContainsFunc(written, func(v *skepv1.AnonymousVolume) bool {
		return !v.GetKept() && !slices.Contains(dismissed, v.GetPath())
	})
	hasOtherCause := hasLeftCopies || hasLostFiles || len(resp.GetDismissedBinds()) > 0
	for _, v := range written {
		if !v.GetKept() || !hasOtherCause && v.GetExample() == "" {
			paths = append(paths, v.GetPath())
		}
	}
	return paths
}
