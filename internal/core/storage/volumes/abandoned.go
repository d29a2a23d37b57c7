package volumes

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// Abandoned returns the copies with data that a decision about a slot has taken from their last writer. It names only
// those that a consumer within the scope of s has used.
func Abandoned(s *store.Snapshot, decision *store.Tx, slot Slot) (list []*skepv1.AbandonedCopy) {
	names := UsedBy(decision.Base(), slot)
	for _, e := range decision.Events() {
		old, _ := e.Old.(*api.Resource)
		if r := records().Decode(old); r != nil && !isPin(r.GetName()) {
			names = append(names, r.GetName())
		}
	}
	slices.Sort(names)
	before, after := open(decision.Base()), open(decision.Snapshot())
	isVisibleWriter := func(u *consumer) bool { return before.isCurrentWriter(u) && sees(s, u) }
	for _, name := range slices.Compact(names) {
		was, is := before.get(name), after.get(name)
		for _, c := range was.GetCopies() {
			hasWriter := anyOn(is, copyOn(is, c.GetNodeId()), after.isCurrentWriter)
			if hasData(c) && anyOn(was, c, isVisibleWriter) && !hasWriter {
				list = append(list, &skepv1.AbandonedCopy{Volume: c.GetName(), Node: c.GetHostname()})
			}
		}
	}
	return list
}

// isCurrentWriter reports whether a consumer writes, and can be expected to start again.
func (rs *recordSet) isCurrentWriter(u *consumer) bool {
	return writes(u) && !u.GetUnmounted() && Needed(rs.s, u)
}
