package slotvolumes

import (
	"context"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumeops"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server lists and changes the records of where the slots of services have their data. It implements
// skepv1.VolumesServer.
type Server struct {
	skepv1.UnimplementedVolumesServer

	state  txn.State
	random io.Reader
	unlock Unlocker
	// MeasureAnonymous returns the anonymous volumes of tasks; it may be nil. Set it before the first call.
	MeasureAnonymous func(context.Context, []*api.Task) []*skepv1.AnonymousVolume
}

// Unlocker removes the locks that a forgotten transfer has left on the volumes of a node.
type Unlocker func(ctx context.Context, n *api.Node, names []string) error

// New returns a Server that takes ids from random. unlock may be nil.
func New(all replica.State, random io.Reader, unlock Unlocker) *Server {
	return &Server{state: txn.New(all), random: random, unlock: unlock}
}

// ListSlotVolumes implements skepv1.VolumesServer.
func (o *Server) ListSlotVolumes(ctx context.Context, req *skepv1.ListSlotVolumesRequest) (*skepv1.SlotVolumesResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list := volumes.List(s, "")
	if req.GetService() != "" {
		if _, err := volumeops.Select(s, &skepv1.SlotSelector{Service: req.GetService()}); err != nil {
			return nil, wire.ToStatus(err)
		}
		list = volumes.List(s, req.GetService()) // without the slots that have not started
	}
	for _, r := range list {
		r.Primary = r.GetSlot() != 0 && r.GetSlot() == volumes.Primary(s, r.GetService())
		r.Removed = !volumes.Needed(s, r)
	}
	resp := forUsers(list)
	resp.Copies = standby.AddCopies(s, volumes.Copies(s, req.GetService()), func(service string) bool {
		return req.GetService() == "" || strings.EqualFold(service, req.GetService())
	})
	return resp, nil
}

// AssignVolumes implements skepv1.VolumesServer.
func (o *Server) AssignVolumes(ctx context.Context, req *skepv1.AssignVolumesRequest) (*skepv1.SlotVolumesResponse, error) {
	result, err := o.change(ctx, func(c volumeops.Command) (volumeops.Result, error) { return c.Assign(req) })
	if err == nil && o.unlock != nil {
		err = wire.ToStatus(o.unlock(ctx, result.Node, result.Volumes))
	}
	return respond(result, err)
}

// ReleaseVolumes implements skepv1.VolumesServer.
func (o *Server) ReleaseVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	return respond(o.change(ctx, func(c volumeops.Command) (volumeops.Result, error) {
		if req.Slot != nil && len(volumes.Replicas(c.Tx.Snapshot(), req.GetService())) > 1 { // the partial data may be another slot's
			return c.Release(req)
		}
		partial, err := transfers.GiveUpPartial(c.Tx, req.GetService())
		onlyDirectories := len(partial) > 0 && !slices.ContainsFunc(partial, func(place string) bool { return !volumes.IsDirectory(place) })
		if err != nil || onlyDirectories { // its volumes are intact, and stay its own
			return volumeops.Result{Before: []*skepv1.SlotVolumes{{Service: req.GetService(), Slot: max(1, req.GetSlot())}}}, err
		}
		return c.Release(req)
	}))
}

// DismissVolumes implements skepv1.VolumesServer.
func (o *Server) DismissVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	if req.GetFresh() {
		return o.startFresh(ctx, req)
	}
	resp, err := respond(o.change(ctx, func(c volumeops.Command) (volumeops.Result, error) { return c.Dismiss(req) }))
	resp, err = o.dismissAnonymous(ctx, req, resp, err)
	return o.dismissRerun(ctx, req, resp, err)
}

// change runs a command in a transaction of the calling user.
func (o *Server) change(ctx context.Context, run func(volumeops.Command) (volumeops.Result, error)) (result volumeops.Result, _ error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		var err error
		result, err = run(volumeops.Command{Tx: tx, Random: o.random, CheckOwner: func(names []string) error {
			return scope.CheckVolumes(ctx, tx.Snapshot().Whole(), names)
		}})
		return err
	})
	return result, wire.ToStatus(err)
}

func respond(r volumeops.Result, err error) (*skepv1.SlotVolumesResponse, error) {
	if err != nil {
		return nil, err
	}
	resp := forUsers(r.Before)
	resp.Switched, resp.Separated, resp.Kept, resp.DismissedBinds = r.Switched, r.Separated, r.Kept, r.DismissedBinds
	return resp, nil
}

// forUsers returns copies of records without the volume IDs, which nodes use to prove that they have a volume.
func forUsers(list []*skepv1.SlotVolumes) *skepv1.SlotVolumesResponse {
	resp := proto.CloneOf(&skepv1.SlotVolumesResponse{Slots: list})
	for _, record := range resp.GetSlots() {
		for _, c := range slices.Concat([]*skepv1.VolumeCopy{record.GetCurrent()}, record.GetOthers(), record.GetUnmounted()) {
			for _, v := range c.GetVolumes() {
				v.Id = ""
			}
		}
	}
	return resp
}
