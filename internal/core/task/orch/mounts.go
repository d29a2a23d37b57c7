package orch

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
)

// passOnMounts records in the new tasks of a protected service where its earlier tasks kept their data, so that
// their nodes can detect a volume at the wrong path.
func (w *work) passOnMounts() {
	first := slices.IndexFunc(w.tasks, func(i *item) bool { return i.old == nil })
	if first <= 0 || !w.Protected && !volumespec.Stays(w.service.GetSpec().GetAnnotations()) {
		return
	}
	newest := map[uint64]*item{}
	for _, i := range w.tasks[:first] {
		newest[i.GetSlot()] = i
	}
	for _, i := range w.tasks[first:] {
		previous := cmp.Or(newest[i.GetSlot()], w.tasks[first-1]).Task
		if !volumespec.Stays(i.GetServiceAnnotations()) {
			previous = withoutScratchMounts(previous)
		}
		volumespec.SetFormerMounts(i.Task, previous)
	}
}

// withoutScratchMounts returns a task without the bind mounts that hold no data, such as logs.
func withoutScratchMounts(t *api.Task) *api.Task {
	isScratch := func(m *api.Mount) bool { return m.GetType() == api.Mount_BIND && !hostdirs.IsWritten(m) }
	if !slices.ContainsFunc(t.GetSpec().GetContainer().GetMounts(), isScratch) {
		return t
	}
	t = model.Clone(t)
	c := t.GetSpec().GetContainer()
	c.Mounts = slices.DeleteFunc(c.GetMounts(), isScratch)
	return t
}
