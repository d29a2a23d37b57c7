package storage

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// copiesLabel returns the label skep.copies with which a task mounts a volume.
func copiesLabel(spec *api.TaskSpec, name string) string {
	for _, m := range spec.GetContainer().GetMounts() {
		if m.GetSource() == name || strings.HasPrefix(m.GetSource(), "own-") && strings.HasPrefix(name, "own-") {
			return volumespec.CopiesOf(m)
		}
	}
	return ""
}

// isShared reports whether a service shares a volume. The label counts for the tasks of all its revisions.
func isShared(spec *api.ServiceSpec, name string) bool {
	return copiesLabel(spec.GetTask(), name) == volumespec.CopiesShared
}

func (o *oracle) isLabeledSeparate(name string) bool {
	for service := range o.state.View().Services() {
		if copiesLabel(service.GetSpec().GetTask(), name) == volumespec.CopiesSeparate {
			return true
		}
	}
	return false
}

// listedCopy returns the first row of `skep volume ls` for a volume that matches, or nil.
func listedCopy(s *store.Snapshot, name string, match func(*skepv1.ListedCopy) bool) *skepv1.ListedCopy {
	for _, c := range volumes.Copies(s, "") {
		if c.GetVolume() == name && match(c) {
			return c
		}
	}
	return nil
}

// checkHome checks that a task starts on the home that `skep volume ls` showed before its claim, or on a copy that it calls
// separate, for a reason that the manual gives.
func (o *oracle) checkHome(before, after *store.Snapshot, h *host, t *api.Task) {
	spec := before.Service(t.GetServiceId()).GetSpec()
	record := volumes.Find(before, spec.GetAnnotations().GetName(), t.GetSlot())
	isHere := func(c *skepv1.ListedCopy) bool { return c.GetNodeId() == h.id }
	for _, u := range usesOf(t) {
		home := listedCopy(before, u.name, func(c *skepv1.ListedCopy) bool { return c.GetRole() == skepv1.ListedCopy_HOME })
		if home == nil || isHere(home) {
			continue
		}
		hadIt := slices.ContainsFunc(listedCopy(before, u.name, isHere).GetConsumers(), func(c *skepv1.CopyConsumer) bool {
			return volumes.SlotName(c) == slotName(t)
		})
		isReplica := model.Replicas(spec) > 1 && !strings.HasPrefix(u.name, "own")
		isConstrained := len(t.GetSpec().GetPlacement().GetConstraints()) > 0
		wasReleased := record != nil && o.asked
		switch mayLeave := isReplica || isConstrained || wasReleased || !protected(spec); {
		case isShared(spec, u.name):
			o.fail("%s starts on %s, and the home of the shared volume %s is %s", slotName(t), h.name, u.name, home.GetHostname())
		case !hadIt && !mayLeave:
			o.fail("%s starts on %s, and the home of %s is %s", slotName(t), h.name, u.name, home.GetHostname())
		case listedCopy(after, u.name, isHere).GetRole() == skepv1.ListedCopy_UNUSED:
			o.fail("%s starts on a copy of %s on %s that is not listed as separate", slotName(t), u.name, h.name)
		}
	}
}
