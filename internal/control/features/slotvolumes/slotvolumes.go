package slotvolumes

import (
	"context"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/standby"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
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
	if err := featurelevel.Require(s, feature.LevelSafety, "volume records"); err != nil {
		return nil, wire.ToStatus(err)
	}
	list := volumes.List(s, "")
	if req.GetService() != "" {
		if _, err := selectSlots(s, &skepv1.SlotSelector{Service: req.GetService()}); err != nil {
			return nil, wire.ToStatus(err)
		}
		list = volumes.List(s, req.GetService()) // without the slots that have not started
	}
	for _, r := range list {
		r.Primary = r.GetSlot() != 0 && r.GetSlot() == volumes.Primary(s, r.GetService())
		r.Removed = !volumes.Needed(s, r)
	}
	resp := forUsers(list)
	resp.Copies = standby.AddCopies(s, volumes.Copies(s, req.GetService()))
	return resp, nil
}

// AssignVolumes implements skepv1.VolumesServer.
func (o *Server) AssignVolumes(ctx context.Context, req *skepv1.AssignVolumesRequest) (*skepv1.SlotVolumesResponse, error) {
	var node *api.Node
	var names []string
	var result volumes.Assignment
	resp, err := o.change(ctx, req.GetSelector(), func(tx *store.Tx, list []*skepv1.SlotVolumes) (err error) {
		if len(list) > 1 && !volumes.SharesAll(volumes.Service(tx.Snapshot(), list[0]).GetSpec()) {
			return model.Errorf(model.Invalid, "service %s has %d slots with volumes: name one, such as %s",
				list[0].GetService(), len(list), volumes.SlotName(list[0]))
		}
		if err := checkOwner(ctx, tx, list[0]); err != nil {
			return err
		}
		if node, err = volumes.NodeNamed(tx.Snapshot(), req.GetNode()); err != nil {
			return err
		}
		if err := transfers.CheckAssignment(tx.Snapshot(), list[0], node); err != nil {
			return err
		}
		if result, err = volumes.Assign(tx, o.random, list[0], node); err != nil {
			return err
		}
		for _, v := range transfers.Record(tx.Snapshot(), list[0]).GetCurrent().GetVolumes() {
			names = append(names, v.GetName())
		}
		return o.assignBinds(tx, list[0].GetService(), node)
	})
	if err != nil {
		return nil, err
	}
	if resp.Switched, resp.Separated = result.Switched, result.Separated; o.unlock != nil {
		err = wire.ToStatus(o.unlock(ctx, node, names))
	}
	return resp, err
}

// ReleaseVolumes implements skepv1.VolumesServer.
func (o *Server) ReleaseVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	release := o.each(func(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
		if err := transfers.CheckRelease(tx.Snapshot(), record); err != nil {
			return err
		}
		// The slot of a removed service is only forgotten.
		if err := checkOwner(ctx, tx, record); err != nil && volumes.Service(tx.Snapshot(), record) != nil {
			return err
		}
		return volumes.Release(tx, random, record)
	})
	return o.change(ctx, req, func(tx *store.Tx, list []*skepv1.SlotVolumes) error {
		if err := release(tx, list); err != nil {
			return err
		}
		return o.releaseBinds(tx, list[0])
	})
}

// DismissVolumes implements skepv1.VolumesServer.
func (o *Server) DismissVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	resp, err := o.change(ctx, req, o.each(func(tx *store.Tx, random io.Reader, record *skepv1.SlotVolumes) error {
		if err := checkOwner(ctx, tx, record); err != nil {
			return err
		}
		if err := backups.AcceptEnd(tx, random, record); err != nil {
			return err
		}
		if err := backups.AcceptCopy(tx, random, record); err != nil {
			return err
		}
		return volumes.Dismiss(tx, random, record)
	}))
	resp, err = o.dismissBinds(ctx, req, resp, err)
	return o.dismissAnonymous(ctx, req, resp, err)
}

// checkOwner refuses a decision about a slot that has used a volume of another team.
func checkOwner(ctx context.Context, tx *store.Tx, record *skepv1.SlotVolumes) error {
	return scope.CheckVolumes(ctx, tx.Snapshot().Whole(), volumes.UsedBy(tx.Snapshot(), record))
}

func (o *Server) each(f func(*store.Tx, io.Reader, *skepv1.SlotVolumes) error) func(*store.Tx, []*skepv1.SlotVolumes) error {
	return func(tx *store.Tx, list []*skepv1.SlotVolumes) error {
		for _, record := range list {
			if err := f(tx, o.random, record); err != nil {
				return err
			}
		}
		return nil
	}
}

// change runs f on the selected records and returns them as they were before.
func (o *Server) change(
	ctx context.Context, selector *skepv1.SlotSelector, f func(*store.Tx, []*skepv1.SlotVolumes) error,
) (*skepv1.SlotVolumesResponse, error) {
	var before *skepv1.SlotVolumesResponse
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		if err := featurelevel.Require(tx.Snapshot(), feature.LevelSafety, "volume records"); err != nil {
			return err
		}
		list, err := selectSlots(tx.Snapshot(), selector)
		if err != nil {
			return err
		}
		before = forUsers(list)
		return f(tx, list)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return before, nil
}

// selectSlots returns at least one record, or an error.
func selectSlots(s *store.Snapshot, selector *skepv1.SlotSelector) ([]*skepv1.SlotVolumes, error) {
	name := selector.GetService()
	if name == "" {
		return nil, model.Errorf(model.Invalid, "no service was named: `skep volume ls` lists those that have volumes")
	}
	list := append(volumes.Replicas(s, name), volumes.Waiting(s, name)...)
	if len(list) == 0 {
		if user, err := volumes.Resolve(s, name); err == nil {
			return nil, model.Errorf(model.NotFound, "%s is a volume: name the service that uses it, %s", name, user.GetService())
		}
		return nil, model.Errorf(model.NotFound,
			"no volumes are recorded for service %q: `skep volume ls` lists the services that have some", name)
	}
	if selector.Slot == nil {
		return list, nil
	}
	list = slices.DeleteFunc(list, func(r *skepv1.SlotVolumes) bool { return r.GetSlot() != selector.GetSlot() })
	if len(list) == 0 {
		return nil, model.Errorf(model.NotFound, "no volumes are recorded for slot %d of service %s: `skep volume ls %[2]s` lists its slots",
			selector.GetSlot(), name)
	}
	return list, nil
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
