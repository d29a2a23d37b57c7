package manager

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// runVolumes keeps the volume records in line with where tasks run.
func (m *Manager) runVolumes(ctx context.Context) error {
	cursor := m.state.Follow()
	dirty, all := make(map[string]bool), true
	for {
		s := cursor.Snapshot()
		if s.Allows(model.LevelSafety) {
			if all {
				for service := range s.Services() {
					dirty[service.GetId()] = true
				}
			}
			for _, id := range slices.Sorted(maps.Keys(dirty)) {
				if err := m.observeVolumes(ctx, id); err != nil {
					return fmt.Errorf("record the volumes of service %s: %w", id, err)
				}
			}
			all = false
		}
		clear(dirty)
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return err
		}
		all = all || reset
		for _, e := range events {
			if id := movesVolumes(e); id != "" {
				dirty[id] = true
			}
			if old, ok := e.Old.(*api.Service); ok && e.New == nil && model.OneOffOf(old.GetSpec().GetAnnotations()) != "" {
				if err := m.forgetCommand(ctx, old); err != nil {
					return fmt.Errorf("remove the volume record of command %s: %w", model.NameOf(old), err)
				}
			}
		}
	}
}

// forgetCommand removes the volume record of a removed one-off command, if its service has a record of the same data.
func (m *Manager) forgetCommand(ctx context.Context, command *api.Service) error {
	_, err := m.state.Update(ctx, func(tx *store.Tx) error {
		ofService := volumes.List(tx.Snapshot(), model.OneOffOf(command.GetSpec().GetAnnotations()))
		for _, record := range volumes.List(tx.Snapshot(), model.NameOf(command)) {
			covers := func(r *skepv1.SlotVolumes) bool { return volumes.Contains(r.GetCurrent(), record.GetCurrent()) }
			if !slices.ContainsFunc(ofService, covers) || transfers.CheckRelease(tx.Snapshot(), record) != nil {
				continue
			}
			if err := volumes.Remove(tx, record); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// movesVolumes returns the id of the service whose volume records an event may change, "" for none.
func movesVolumes(e model.Event) string {
	switch o := e.New.(type) {
	case *api.Service:
		return o.GetId()
	case *api.Task:
		if o.GetStatus().GetState() >= api.TaskState_RUNNING &&
			(model.Stays(o.GetServiceAnnotations()) || len(o.GetSpec().GetContainer().GetMounts()) > 0) {
			return o.GetServiceId()
		}
	}
	return ""
}

// observeVolumes writes the records of one service that have changed, in as many entries as they need.
func (m *Manager) observeVolumes(ctx context.Context, serviceID string) error {
	s := m.state.View()
	for more := len(volumes.Observe(s, s.Service(serviceID), m.clock())) > 0; more; {
		_, err := m.state.Update(ctx, func(tx *store.Tx) error {
			changed := volumes.Observe(tx.Snapshot(), tx.Snapshot().Service(serviceID), tx.Now())
			more = len(changed) > replica.EntryObjects
			return volumes.PutAll(tx, m.random, changed[:min(len(changed), replica.EntryObjects)])
		})
		if err != nil {
			return err
		}
	}
	return nil
}
