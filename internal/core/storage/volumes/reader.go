package volumes

import (
	"iter"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// Reader answers many questions about one snapshot, whatever its scope, and decodes each record once. It must not be
// used after a write to that snapshot's transaction.
type Reader struct{ records *recordSet }

// NewReader returns a Reader that has read nothing.
func NewReader(s *store.Snapshot) Reader { return Reader{open(s)} }

// List is like the function List.
func (r Reader) List(service string) []*skepv1.SlotVolumes {
	return r.records.list(r.records.s, service)
}

// Homes yields the node ID and the name of each result of Copies that is the home of its volume.
func (r Reader) Homes() iter.Seq2[string, string] {
	return func(yield func(nodeID, volume string) bool) {
		for _, record := range r.records.all() {
			for _, c := range record.GetCopies() {
				if isListed(record, c) && isListedAsHome(record, c) && !yield(c.GetNodeId(), c.GetName()) {
					return
				}
			}
		}
	}
}

// list describes the slots within the scope of s, of the service with a name or of all for "".
func (rs *recordSet) list(s *store.Snapshot, service string) (list []*skepv1.SlotVolumes) {
	found := indexes().List(rs.s, service)
	slices.SortFunc(found, func(a, b *skepv1.SlotIndex) int { return compareSlots(a.GetSlot(), b.GetSlot()) })
	for _, index := range found {
		if !sees(s, index.GetSlot()) {
			continue
		}
		if v := view(index.GetSlot(), rs.usesAmong(index.GetSlot(), index.GetVolumes())); v != nil {
			list = append(list, v)
		}
	}
	return list
}
