package slotvolumes

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/hostdirs"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file extends the decisions about a service in the user's scope to its bind mounts, whose records are in no scope.

// assignBinds must be the last step of its transaction.
func (o *Server) assignBinds(tx *store.Tx, service string, node *api.Node) error {
	return tx.As(nil, func(tx *store.Tx) error { return hostdirs.Assign(tx, o.random, service, node) })
}

// releaseBinds must be the last step of its transaction. released is a slot as it was before.
func (o *Server) releaseBinds(tx *store.Tx, released *skepv1.SlotVolumes) error {
	nodeID := released.GetCurrent().GetNodeId()
	onNode := func(r *skepv1.SlotVolumes) bool { return r.GetCurrent().GetNodeId() == nodeID }
	return tx.As(nil, func(tx *store.Tx) error {
		return hostdirs.Release(tx, o.random, released.GetService(), nodeID, func(service string) bool {
			return slices.ContainsFunc(volumes.List(tx.Snapshot(), service), onNode)
		})
	})
}

// dismissBinds is like dismissAnonymous, for bind mounts.
func (o *Server) dismissBinds(
	ctx context.Context, selector *skepv1.SlotSelector, resp *skepv1.SlotVolumesResponse, failure error,
) (*skepv1.SlotVolumesResponse, error) {
	if selector.Slot != nil || failure != nil && status.Code(failure) != codes.NotFound {
		return resp, failure
	}
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	service := s.Service(s.IDByName(model.Services, selector.GetService()))
	if len(hostdirs.Binds(service.GetSpec().GetTask())) == 0 { // also outside the user's scope
		return resp, failure
	}
	resp = cmp.Or(resp, new(skepv1.SlotVolumesResponse))
	_, err = o.state.Unscoped().Update(ctx, func(tx *store.Tx) (err error) {
		resp.DismissedBinds, err = hostdirs.Dismiss(tx, o.random, model.NameOf(service))
		return err
	})
	return resp, wire.ToStatus(err)
}
