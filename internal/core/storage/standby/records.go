package standby

import (
	"io"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file creates, updates and deletes standbys.

// Replace gives a group a new standby on a node, which is nil as long as none has been chosen. The current one, if
// any, becomes a former one.
func Replace(tx *store.Tx, random io.Reader, g Group, n *api.Node) error {
	for _, b := range transfers.Standbys(tx.Snapshot()) {
		if b.GetState() == skepv1.Standby_CURRENT && transfers.Involves(g.Failover, b.GetSlot()) {
			b.State = skepv1.Standby_FORMER
			if err := transfers.PutStandby(tx, random, b); err != nil {
				return err
			}
		}
	}
	id, err := model.NewID(random)
	if err != nil {
		return err
	}
	return transfers.PutStandby(tx, random, &skepv1.Standby{
		Id: id, Slot: g.Slot(), NodeId: n.GetId(), Node: model.NodeName(n), CreatedAt: timestamppb.New(tx.Now()),
	})
}

// Edit changes the stored version of a standby, if that is still a current one.
func Edit(tx *store.Tx, random io.Reader, seen *skepv1.Standby, change func(*skepv1.Standby)) error {
	stored := transfers.ReloadStandby(tx.Snapshot(), seen)
	if stored == nil || stored.GetState() != skepv1.Standby_CURRENT {
		return nil
	}
	changed := proto.CloneOf(stored)
	if change(changed); proto.Equal(changed, stored) {
		return nil
	}
	return transfers.PutStandby(tx, random, changed)
}

// Obsolete returns the standbys that may be deleted, as far as the state can tell. groups are those of the snapshot.
func Obsolete(s *store.Snapshot, groups []Group) []*skepv1.Standby {
	return slices.DeleteFunc(transfers.Standbys(s), func(b *skepv1.Standby) bool {
		servesGroup := slices.ContainsFunc(groups, func(g Group) bool { return g.Current.GetId() == b.GetId() || g.dependsOn(b) })
		return servesGroup || len(LastCopies(s, b)) > 0 || transfers.StandbyInUse(s, b.GetId())
	})
}

// BeginDeletion takes an obsolete standby out of use, so that its node can delete it. It fails with
// transfers.ErrChanged if the standby is needed again.
func BeginDeletion(tx *store.Tx, random io.Reader, id string) error {
	for _, b := range Obsolete(tx.Snapshot(), Groups(tx.Snapshot())) {
		if b.GetId() == id {
			b.State, b.Seal = skepv1.Standby_DELETING, nil
			return transfers.PutStandby(tx, random, b)
		}
	}
	return transfers.ErrChanged
}

// DamageCheck names the host check that fails while a node has a damaged standby.
const DamageCheck = "standby"
