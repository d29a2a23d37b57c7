package volumebackups

import (
	"context"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file serves the inventory.

// ListPlaces implements skepv1.VolumeBackupsServer.
func (c *Controller) ListPlaces(ctx context.Context, req *skepv1.ListPlacesRequest) (*skepv1.PlaceList, error) {
	s, err := c.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	inventory := backups.Take(s)
	list := proto.CloneOf(&skepv1.PlaceList{Places: inventory.Places()})
	if req.GetMeasure() {
		c.measure(ctx, s.Whole(), inventory.Slots(), list)
	}
	return list, nil
}

// measure completes a list with what the nodes report about the places that are meant to be stored.
func (c *Controller) measure(ctx context.Context, s *store.Snapshot, slots []backups.Slot, list *skepv1.PlaceList) {
	orders := map[string]*skepv1.BackupOrder{} // by node ID
	for _, slot := range slots {
		n := s.Node(slot.NodeID())
		if slot.Config.Mode == backups.Dump || !feature.Supported(n.GetDescription()) {
			continue
		}
		if orders[n.GetId()] == nil {
			orders[n.GetId()] = new(skepv1.BackupOrder)
		}
		proto.Merge(orders[n.GetId()], &skepv1.BackupOrder{Volumes: orderedVolumes(slot), Places: slot.Places})
	}
	var (
		mu    sync.Mutex
		group errgroup.Group
	)
	group.SetLimit(checkNodes)
	for nodeID, order := range orders {
		group.Go(func() error {
			reply, err := c.ask(ctx, s.Node(nodeID), &skepv1.VolumeCall{Action: skepv1.VolumeCall_MEASURE_PLACES, Backup: order})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				list.Warnings = append(list.Warnings, err.Error())
			}
			for _, p := range list.GetPlaces() {
				i := slices.IndexFunc(reply.GetPlaces(), func(r *skepv1.PlaceReport) bool { return r.GetName() == p.GetName() })
				if i >= 0 && p.GetNodeId() == nodeID {
					backups.ApplyReport(p, reply.GetPlaces()[i])
					p.Bytes = new(reply.GetPlaces()[i].GetBytes())
				}
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are warnings
	list.Places = slices.DeleteFunc(list.Places, func(p *skepv1.Place) bool { return p.GetService() == "" })
}

// DismissPlaces implements skepv1.VolumeBackupsServer.
func (c *Controller) DismissPlaces(ctx context.Context, _ *skepv1.DismissPlacesRequest) (*skepv1.PlaceList, error) {
	list := new(skepv1.PlaceList)
	err := c.users.Update(ctx, func(tx *store.Tx) (err error) {
		list.Places, err = backups.Dismiss(tx, c.cfg.Random)
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return list, nil
}
