package standby

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides which standbys must be neither deleted nor overwritten. A sealed volume is expendable only while a
// reachable node has the data that it was copied from. Operations that give that data up on purpose unseal it.

// Source returns the recorded copy that has the data of a sealed volume, or nil, and the consumers of that copy.
func Source(s *store.Snapshot, sealed *skepv1.TransferredVolume) (*skepv1.RecordedCopy, []*skepv1.VolumeUser) {
	return volumes.CopyWithID(s, sealed.GetName(), transfers.SourceID(sealed))
}

// LastCopies returns the sealed volumes of a standby whose data no other reachable node is known to have.
func LastCopies(s *store.Snapshot, b *skepv1.Standby) (list []*skepv1.TransferredVolume) {
	if s.Node(b.GetNodeId()) == nil {
		return nil
	}
	for _, sealed := range b.GetSeal().GetVolumes() {
		source, _ := Source(s, sealed)
		if source == nil || source.GetLost() || !model.NodeReady(s.Node(source.GetNodeId())) {
			list = append(list, sealed)
		}
	}
	return list
}

// KeptVolumes returns the names of the LastCopies that no failover can use, because no replica waits for their source.
func KeptVolumes(s *store.Snapshot, b *skepv1.Standby) (names []string) {
	for _, sealed := range LastCopies(s, b) {
		if _, consumers := volumes.CopyWithID(s, sealed.GetName(), sealed.GetOldId()); len(consumers) == 0 {
			names = append(names, sealed.GetName())
		}
	}
	return names
}

// KeptInScope returns those KeptVolumes of a standby that are within a snapshot's scope.
func KeptInScope(s *store.Snapshot, b *skepv1.Standby) []string {
	return slices.DeleteFunc(KeptVolumes(s, b), func(name string) bool {
		return !s.Sees(&api.Volume{Spec: &api.VolumeSpec{Annotations: &api.Annotations{Name: name}}})
	})
}

// Kept returns the standbys that have KeptVolumes within a snapshot's scope.
func Kept(s *store.Snapshot) []*skepv1.Standby {
	return slices.DeleteFunc(transfers.Standbys(s), func(b *skepv1.Standby) bool { return len(KeptInScope(s, b)) == 0 })
}

// StandingIn returns the newest standby that is the last copy of a volume that a slot uses, or nil. record may be nil.
func StandingIn(s *store.Snapshot, record *skepv1.SlotVolumes) (newest *skepv1.Standby) {
	isInUse := func(sealed *skepv1.TransferredVolume) bool {
		return slices.ContainsFunc(record.GetCurrent().GetVolumes(), func(v *skepv1.LocalVolume) bool {
			return v.GetName() == sealed.GetName() && v.GetId() == sealed.GetOldId()
		})
	}
	for _, b := range transfers.Standbys(s.Whole()) {
		isNewer := newest == nil || b.GetSeal().GetTime().AsTime().After(newest.GetSeal().GetTime().AsTime())
		if isNewer && slices.ContainsFunc(b.GetSeal().GetVolumes(), isInUse) && len(LastCopies(s, b)) > 0 {
			newest = b
		}
	}
	return newest
}

// Bypassed returns the standbys that are the last copies of data which a decision has taken a writer away from.
func Bypassed(decision *store.Tx) []*skepv1.Standby {
	writers := func(s *store.Snapshot, sealed *skepv1.TransferredVolume) int {
		_, consumers := volumes.CopyWithID(s, sealed.GetName(), sealed.GetOldId())
		return len(slices.DeleteFunc(consumers, (*skepv1.VolumeUser).GetReadOnly))
	}
	before, after := decision.Base().Whole(), decision.Snapshot()
	hasLostWriter := func(sealed *skepv1.TransferredVolume) bool { return writers(after, sealed) < writers(before, sealed) }
	return slices.DeleteFunc(transfers.Standbys(before), func(b *skepv1.Standby) bool {
		return !slices.ContainsFunc(LastCopies(before, b), hasLostWriter)
	})
}
