package volumeops

import (
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// Select returns the slots that a user has named: at least one, or an error.
func Select(s *store.Snapshot, selector *skepv1.SlotSelector) ([]*skepv1.SlotVolumes, error) {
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
