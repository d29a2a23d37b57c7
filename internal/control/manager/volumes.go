package manager

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// runVolumes keeps the volume records in line with where tasks run.
func (m *Manager) runVolumes(ctx context.Context) error {
	cursor := m.state.Follow()
	dirty, all := make(map[string]bool), true
	for {
		if err := m.observeServices(ctx, cursor.Snapshot(), dirty, all); err != nil {
			return err
		}
		clear(dirty)
		events, reset, err := cursor.Next(ctx)
		if err != nil {
			return err
		}
		all = reset || slices.ContainsFunc(events, changesAllVolumes)
		for _, e := range events {
			if id := movesVolumes(e); id != "" {
				dirty[id] = true
			}
			if old, ok := e.Old.(*api.Service); ok && e.New == nil && workload.OneOffOf(old.GetSpec().GetAnnotations()) != "" {
				if err := m.forgetCommand(ctx, old); err != nil {
					return fmt.Errorf("remove the volume record of command %s: %w", model.NameOf(old), err)
				}
			}
		}
	}
}

// forgetCommand removes a one-off command from the volume records, unless it has data of its own.
func (m *Manager) forgetCommand(ctx context.Context, command *api.Service) error {
	_, err := m.state.Update(ctx, func(tx *store.Tx) error { return volumes.ForgetCommand(tx, m.random, model.NameOf(command)) })
	return err
}

// changesAllVolumes reports whether an event may change what the records say about any service.
func changesAllVolumes(e model.Event) bool {
	r, _ := e.New.(*api.Resource)
	return r.GetKind() == model.VolumeSettingsKind || e.Table == model.Nodes && e.New == nil
}

// movesVolumes returns the id of the service whose volume records an event may change, "" for none.
func movesVolumes(e model.Event) string {
	switch o := e.New.(type) {
	case *api.Service:
		return o.GetId()
	case *api.Task:
		if o.GetStatus().GetState() >= api.TaskState_RUNNING &&
			(volumespec.Stays(o.GetServiceAnnotations()) || len(o.GetSpec().GetContainer().GetMounts()) > 0) {
			return o.GetServiceId()
		}
	}
	return ""
}

// observeVolumes writes the records of one service that have changed, in as many entries as they need.
func (m *Manager) observeVolumes(ctx context.Context, serviceID string) error {
	decide := func(s *store.Snapshot, now time.Time) volumes.Update {
		return volumes.Observe(s, s.Service(serviceID), now)
	}
	for more := !decide(m.state.View(), m.clock()).Empty(); more; {
		_, err := m.state.Update(ctx, func(tx *store.Tx) (err error) {
			more, err = decide(tx.Snapshot(), tx.Now()).Save(tx, m.random, replica.EntryObjects)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// observeBinds records where a service uses its bind mounts, if that has changed.
func (m *Manager) observeBinds(ctx context.Context, serviceID string) error {
	if s := m.state.View(); hostdirs.Observe(s, s.Service(serviceID), m.clock()) == nil {
		return nil
	}
	_, err := m.state.Update(ctx, func(tx *store.Tx) error {
		return hostdirs.Save(tx, m.random, hostdirs.Observe(tx.Snapshot(), tx.Snapshot().Service(serviceID), tx.Now()))
	})
	return err
}

// observeServices updates the records of the services whose IDs are in dirty. With all, it adds every service first.
func (m *Manager) observeServices(ctx context.Context, s *store.Snapshot, dirty map[string]bool, all bool) error {
	if all {
		for service := range s.Services() {
			dirty[service.GetId()] = true
		}
	}
	for _, id := range slices.Sorted(maps.Keys(dirty)) {
		if err := m.observeVolumes(ctx, id); err != nil {
			return fmt.Errorf("record the volumes of service %s: %w", id, err)
		}
		if err := m.observeBinds(ctx, id); err != nil {
			return fmt.Errorf("record the bind mounts of service %s: %w", id, err)
		}
	}
	return nil
}
