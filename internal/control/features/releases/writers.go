package releases

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/warning"
)

// newWriters returns the warnings about data that gets another writer. old is nil for a new service.
func (t *stackTrial) newWriters(old, spec *api.ServiceSpec) []warning.Warning {
	if t.rollback || !volumespec.HasWritableMount(spec.GetTask()) {
		return nil
	}
	list := warning.List(warning.SeveralWriters, volumes.SeveralWriters(t.State().Unscoped().View(), old, spec)...)
	added := volumes.AddedData(old, spec)
	if len(added) == 0 {
		return list
	}
	for other := range t.before.Whole().Services() {
		m := volumes.SecondWriter(t.before, other.GetSpec(), spec, added)
		needsConsent := m != nil
		if !needsConsent { // another program may be meant to use the data
			m = mountOf(added, volumes.ProtectedMount(t.before, other.GetSpec(), spec))
		}
		if m == nil || t.asks(model.NameOf(other)) || t.isInFiles(other) || t.hasRemoved(other) {
			continue
		}
		list = append(list, warning.Warning{Code: warning.SecondWriter, Text: t.describeWriters(other, spec, m), Protected: needsConsent})
	}
	return list
}

// mountOf returns the mount with a source, or nil.
func mountOf(mounts []*api.Mount, source string) *api.Mount {
	for _, m := range mounts {
		if m.GetSource() == source {
			return m
		}
	}
	return nil
}

// describeWriters says that a service would write to the data of another, and how to avoid or to declare that.
func (t *stackTrial) describeWriters(other *api.Service, spec *api.ServiceSpec, m *api.Mount) string {
	owner := "service " + model.NameOf(other)
	if t.before.Service(other.GetId()) == nil {
		owner = "a service outside your scope"
	}
	advice := "give each stack a directory of its own, or use a volume"
	if m.GetType() != api.Mount_BIND {
		advice = "give each stack a volume of its own, without a fixed name, or label the volume " + volumes.SharedLabel + " if both may write"
	}
	return fmt.Sprintf("service %s would write to %s, which has the data of %s. Two servers corrupt a database: %s",
		spec.GetAnnotations().GetName(), m.GetSource(), owner, advice)
}
