package releases

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/warning"
)

// markProtected marks the warnings about those mounts of an existing service that have protected data.
func (t *stackTrial) markProtected(old *api.ServiceSpec, list []warning.Warning) []warning.Warning {
	for i, w := range list {
		isOfMount := w.Code == warning.MountRemoved || w.Code == warning.MountReplaced
		list[i].Protected = isOfMount && slices.ContainsFunc(old.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return m.GetTarget() == w.Target && t.hasProtectedData(old, m)
		})
	}
	return list
}

// hasProtectedData reports whether a writable mount of a service has data that the service must not start without. The
// swarm does not know the content of a directory, so any counts.
func (t *stackTrial) hasProtectedData(spec *api.ServiceSpec, m *api.Mount) bool {
	a := spec.GetAnnotations()
	isImported := a.GetLabels()[labels.Adopted] != "" && !volumespec.OptsOutOfStay(a)
	switch {
	case !isImported && !volumes.Exclusive(spec) && !volumes.Protects(t.before, spec):
		return false
	case m.GetType() == api.Mount_BIND:
		return hostdirs.IsWritten(m)
	default:
		return volumespec.IsClusterMount(m) || volumes.MayHaveData(t.before, m.GetSource())
	}
}

// consents returns the changes that need consent.
func (t *stackTrial) consents() (list []*skepv1.RequiredConsent) {
	for _, step := range t.steps {
		for _, w := range warning.Filter(warning.OfStep(step), warning.Warning.NeedsConsent) {
			list = append(list, &skepv1.RequiredConsent{Service: step.GetName(), Text: w.Message()})
		}
	}
	return list
}
