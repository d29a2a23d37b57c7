package releases

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/warning"
)

// markProtected marks the warnings about those mounts of an existing service that have protected data.
func (t *stackTrial) markProtected(old *api.ServiceSpec, list []warning.Warning) []warning.Warning {
	for i, w := range list {
		list[i].Protected = w.HidesData() && slices.ContainsFunc(old.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return m.GetTarget() == w.Target && t.hasProtectedData(old, m)
		})
	}
	return list
}

// hasProtectedData reports whether a writable mount of a service has data that the service must not start without. The
// swarm does not know the content of a bind mount, so that counts if a label or an import ties the service to it.
func (t *stackTrial) hasProtectedData(spec *api.ServiceSpec, m *api.Mount) bool {
	a := spec.GetAnnotations()
	isImported := a.GetLabels()[labels.Adopted] != "" && !volumespec.OptsOutOfStay(a)
	switch isTied := isImported || volumes.Exclusive(spec); {
	case m.GetType() == api.Mount_BIND:
		return isTied
	case !isTied && !volumes.Protects(t.before, spec):
		return false
	default:
		return volumespec.IsClusterMount(m) || volumes.MayHaveData(t.before, m.GetSource())
	}
}

// consents returns the changes that would take data from a service.
func (t *stackTrial) consents() (list []*skepv1.RequiredConsent) {
	for _, step := range t.steps {
		for _, w := range warning.OfStep(step) {
			if w.Protected || w.Code == warning.DataDiscarded {
				list = append(list, &skepv1.RequiredConsent{Service: step.GetName(), Text: w.Message()})
			}
		}
	}
	return list
}
