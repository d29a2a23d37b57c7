package standby

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// AddCopies inserts the standby copies into a list from volumes.CopiesOf, each after the copy that it was made from. The
// kept ones come last. match is that of the list.
func AddCopies(s *store.Snapshot, list []*skepv1.ListedCopy, match func(service string) bool) []*skepv1.ListedCopy {
	for _, b := range transfers.Standbys(s.Whole()) {
		for _, sealed := range b.GetSeal().GetVolumes() {
			source, consumers := volumes.CopyWithID(s, sealed.GetName(), sealed.GetOldId())
			i := slices.IndexFunc(list, func(c *skepv1.ListedCopy) bool {
				return c.GetVolume() == source.GetName() && c.GetNodeId() == source.GetNodeId() && c.GetRole() != skepv1.ListedCopy_STANDBY
			})
			if len(consumers) > 0 && i >= 0 && s.Node(b.GetNodeId()) != nil {
				list = slices.Insert(list, i+1, listed(s, b, sealed.GetName()))
			}
		}
	}
	return append(list, KeptCopies(s, func(b *skepv1.Standby) bool { return match == nil || match(b.GetSlot().GetService()) })...)
}

// KeptCopies describes the volumes of the kept standbys that match.
func KeptCopies(s *store.Snapshot, match func(*skepv1.Standby) bool) (list []*skepv1.ListedCopy) {
	for _, b := range Kept(s) {
		if !match(b) {
			continue
		}
		for _, name := range KeptInScope(s, b) {
			c := listed(s, b, name)
			c.KeptId, c.KeptBytes = b.GetId(), b.KeptBytes
			list = append(list, c)
		}
	}
	return list
}

func listed(s *store.Snapshot, b *skepv1.Standby, volume string) *skepv1.ListedCopy {
	return &skepv1.ListedCopy{
		Volume: volume, NodeId: b.GetNodeId(), Hostname: b.GetNode(), Role: skepv1.ListedCopy_STANDBY,
		NodeDown: s.Node(b.GetNodeId()).GetStatus().GetState() == api.NodeStatus_DOWN,
		CopiedAt: b.GetSeal().GetTime(), PausedMillis: b.GetPausedMillis(), CopiedBytes: b.GetCopiedBytes(),
	}
}
