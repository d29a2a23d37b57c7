package orch

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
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
		volumespec.SetFormerMounts(i.Task, cmp.Or(newest[i.GetSlot()], w.tasks[first-1]).Task)
	}
}
