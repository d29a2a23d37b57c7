package transfers

import (
	"cmp"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file stores the records of standby copies. Package standby decides which ones exist.

func standbys() store.Collection[*skepv1.Standby] {
	return store.Collection[*skepv1.Standby]{Kind: model.StandbyKind, Description: "a standby copy of volumes"}
}

func standbyKey(b *skepv1.Standby) string { return b.GetSlot().GetService() + "/" + b.GetId() }

// Standbys returns the standbys within a snapshot's scope. The caller owns them.
func Standbys(s *store.Snapshot) []*skepv1.Standby { return standbys().List(s, "") }

// ReloadStandby returns the stored version of a standby, or nil.
func ReloadStandby(s *store.Snapshot, b *skepv1.Standby) *skepv1.Standby {
	return standbys().Get(s.Whole(), standbyKey(b))
}

// PutStandby stores a standby.
func PutStandby(tx *store.Tx, random io.Reader, b *skepv1.Standby) error {
	b.Error, b.ImageError = shortError(b.GetError()), shortError(b.GetImageError())
	return standbys().Put(tx, random, standbyKey(b), b)
}

// RemoveStandby deletes the record of a standby, if it is stored.
func RemoveStandby(tx *store.Tx, b *skepv1.Standby) error {
	if r := standbys().Resource(tx.Snapshot().Whole(), standbyKey(b)); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// CopyOf returns the entry of a list that describes the same old copy as v, or nil.
func CopyOf(list []*skepv1.TransferredVolume, v *skepv1.TransferredVolume) *skepv1.TransferredVolume {
	for _, o := range list {
		if o.GetName() == v.GetName() && o.GetOldId() == v.GetOldId() {
			return o
		}
	}
	return nil
}

// Unsealed returns the names of a transfer's volumes that a seal, which may be nil, lacks.
func Unsealed(seal *skepv1.StandbySeal, t *skepv1.VolumeTransfer) (names []string) {
	for _, v := range t.GetVolumes() {
		if CopyOf(seal.GetVolumes(), v) == nil {
			names = append(names, v.GetName())
		}
	}
	return names
}

// Covers reports whether a seal, which may be nil, has all volumes of a transfer.
func Covers(seal *skepv1.StandbySeal, t *skepv1.VolumeTransfer) bool {
	isUnsealed := func(v *skepv1.TransferredVolume) bool { return SealedFor(seal, t, v) == nil }
	return len(t.GetVolumes()) > 0 && !slices.ContainsFunc(t.GetVolumes(), isUnsealed)
}

// NewestStandby returns the standby with the newest copy of all volumes of a transfer, on a node of the swarm, or nil.
func NewestStandby(s *store.Snapshot, t *skepv1.VolumeTransfer) *skepv1.Standby {
	return NewestAmong(s, Standbys(s.Whole()), t)
}

// NewestAmong is NewestStandby for a caller that has all standbys.
func NewestAmong(s *store.Snapshot, all []*skepv1.Standby, t *skepv1.VolumeTransfer) (newest *skepv1.Standby) {
	for _, b := range all {
		isNewer := newest == nil || b.GetSeal().GetTime().AsTime().After(newest.GetSeal().GetTime().AsTime())
		if isNewer && Covers(b.GetSeal(), t) && s.Node(b.GetNodeId()) != nil {
			newest = b
		}
	}
	return newest
}

// UsesStandby reports whether the new copy of a transfer is a standby: in a failover, or in the restore of a kept one.
func UsesStandby(t *skepv1.VolumeTransfer) bool { return t.GetStandby() != nil }

// SealedFor returns the entry of a seal that becomes a volume of a transfer, or nil. A failover needs a copy of the data
// that it replaces, and a restore has other data by its nature.
func SealedFor(seal *skepv1.StandbySeal, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) *skepv1.TransferredVolume {
	for _, sealed := range seal.GetVolumes() {
		isWanted := t.GetKind() == skepv1.VolumeTransfer_RESTORE || sealed.GetOldId() == v.GetOldId()
		if sealed.GetName() == v.GetName() && isWanted {
			return sealed
		}
	}
	return nil
}

// SourceID returns the ID of the copy that has the data of a sealed volume, with the later writes.
func SourceID(sealed *skepv1.TransferredVolume) string {
	return cmp.Or(sealed.GetSuccessorId(), sealed.GetOldId())
}

// StandbyInUse reports whether a transfer may have renamed the directories of a standby, and has not put them back.
func StandbyInUse(s *store.Snapshot, id string) bool {
	return slices.ContainsFunc(List(s.Whole()), func(t *skepv1.VolumeTransfer) bool {
		isUndoing := t.GetCleanup() && t.GetStep() != skepv1.VolumeTransfer_DONE
		return UsesStandby(t) && t.GetStandby().GetId() == id && (!Ended(t) || isUndoing)
	})
}

// updateStandbys records what a completed transfer has done with the data that standbys have copied.
func updateStandbys(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	for _, b := range Standbys(tx.Snapshot().Whole()) {
		was := proto.CloneOf(b)
		for _, v := range t.GetVolumes() {
			updateStandby(b, t, v)
		}
		if proto.Equal(b, was) {
			continue
		}
		if err := PutStandby(tx, random, b); err != nil {
			return err
		}
	}
	return nil
}

func updateStandby(b *skepv1.Standby, t *skepv1.VolumeTransfer, v *skepv1.TransferredVolume) {
	for _, sealed := range slices.Clone(b.GetSeal().GetVolumes()) {
		isOfOldCopy := SourceID(sealed) == v.GetOldId()
		switch {
		case sealed.GetName() != v.GetName():
		case b.GetId() == t.GetStandby().GetId(): // it has become the volume
			b.State, b.KeptBytes = skepv1.Standby_FORMER, nil
			Unseal(b, v.GetName())
		case isOfOldCopy && Relocates(t):
			sealed.SuccessorId = v.GetNewId()
		case isOfOldCopy && HasSource(t): // a user has replaced that data, and its node keeps it for a day
			Unseal(b, v.GetName())
		}
	}
}

// Unseal takes a volume out of the record of a standby, so that the standby is not kept for it.
func Unseal(b *skepv1.Standby, name string) {
	if b.GetSeal() != nil {
		b.Seal.Volumes = slices.DeleteFunc(b.Seal.Volumes, func(v *skepv1.TransferredVolume) bool { return v.GetName() == name })
	}
}
