package standby

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
)

// AddCopies inserts the standby copies into a list from volumes.Copies, each after the copy that it was made from.
func AddCopies(s *store.Snapshot, list []*skepv1.ListedCopy) []*skepv1.ListedCopy {
	for _, b := range transfers.Standbys(s.Whole()) {
		n := s.Node(b.GetNodeId())
		for _, source := range Sources(s, b) {
			i := slices.IndexFunc(list, func(c *skepv1.ListedCopy) bool {
				return c.GetVolume() == source.GetName() && c.GetNodeId() == source.GetNodeId()
			})
			if i < 0 || n == nil {
				continue
			}
			list = slices.Insert(list, i+1, &skepv1.ListedCopy{
				Volume: source.GetName(), NodeId: b.GetNodeId(), Hostname: b.GetNode(), Role: skepv1.ListedCopy_STANDBY,
				NodeDown: n.GetStatus().GetState() == api.NodeStatus_DOWN,
				CopiedAt: b.GetSeal().GetTime(), PausedMillis: b.GetPausedMillis(), CopiedBytes: b.GetCopiedBytes(),
			})
		}
	}
	return list
}
