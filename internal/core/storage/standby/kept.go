package standby

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file has the operations on the standbys that are Kept.

// FindKept returns the kept standby that has an ID, or that has a volume with the name.
func FindKept(s *store.Snapshot, name string) (*skepv1.Standby, error) {
	var found []*skepv1.Standby
	var choices []string
	for _, b := range Kept(s) {
		if b.GetId() == name || slices.Contains(KeptInScope(s, b), name) {
			found = append(found, b)
			at := b.GetSeal().GetTime().AsTime().Format(time.RFC3339)
			choices = append(choices, fmt.Sprintf("%s (node %s, from %s)", b.GetId(), b.GetNode(), at))
		}
	}
	switch len(found) {
	case 0:
		return nil, model.Errorf(model.NotFound, "no standby copy of %.255q is kept: `skep volume ls` lists all copies. If the node of the "+
			"data is back, switch to that with `skep volume assign SERVICE NODE`. While a replica waits for it, use `skep volume failover`", name)
	case 1:
		return found[0], nil
	default:
		return nil, model.Errorf(model.Invalid, "several standby copies of %s are kept: name one by its ID, %s",
			name, strings.Join(choices, " or "))
	}
}

// KeptName returns the name by which FindKept finds a standby for every user who sees it.
func KeptName(s *store.Snapshot, b *skepv1.Standby) string {
	name := KeptInScope(s, b)[0]
	if _, err := FindKept(s.Whole(), name); err != nil {
		return b.GetId()
	}
	return name
}

// NewRecovery returns a restore that replaces volumes with their copies in a kept standby. name is what FindKept was
// given. It leaves out the volumes that only other replicas use, on another node.
func NewRecovery(s *store.Snapshot, b *skepv1.Standby, name string) (*skepv1.VolumeTransfer, error) {
	names, slot := KeptInScope(s, b), volumes.Slot(b.GetSlot())
	if !slices.Contains(names, name) {
		name = names[0]
	}
	if volumes.Service(s, slot) == nil { // it may have been renamed
		switch user, err := volumes.Resolve(s, name); {
		case err == nil && user.GetSlot() == slot.GetSlot():
			slot = user
		case err != nil && model.KindOf(err) != model.NotFound:
			return nil, err
		}
	}
	t, err := transfers.New(s, skepv1.VolumeTransfer_RESTORE, slot)
	t.ToNodeId, t.To, t.Standby = b.GetNodeId(), b.GetNode(), &skepv1.StandbyLocator{Id: b.GetId(), Time: b.GetSeal().GetTime()}
	for _, volume := range names {
		user, _ := volumes.Resolve(s, volume) // nil if no replica uses it
		isNearby := user == nil || user.GetCurrent().GetNodeId() == t.GetFromNodeId()
		if volume == name || isNearby || volumes.Mounts(volumes.Service(s, slot), slot, volume) {
			t.Volumes = append(t.Volumes, &skepv1.TransferredVolume{Name: volume})
		}
	}
	return t, err
}

// Discard gives up the kept volumes of a standby that are within the transaction's scope. It is deleted once it has none.
func Discard(tx *store.Tx, random io.Reader, b *skepv1.Standby) error {
	if transfers.StandbyInUse(tx.Snapshot(), b.GetId()) {
		return model.Errorf(model.Precondition, "a transfer is using the standby copy on node %s: try again afterwards", b.GetNode())
	}
	b = proto.CloneOf(b)
	for _, name := range KeptInScope(tx.Snapshot(), b) {
		transfers.Unseal(b, name)
	}
	return transfers.PutStandby(tx, random, b)
}

// Holding returns all standbys that have a copy of a volume.
func Holding(s *store.Snapshot, volume string) []*skepv1.Standby {
	return slices.DeleteFunc(transfers.Standbys(s.Whole()), func(b *skepv1.Standby) bool {
		return !slices.ContainsFunc(b.GetSeal().GetVolumes(), func(v *skepv1.TransferredVolume) bool { return v.GetName() == volume })
	})
}

// Forget gives up the standby copies of a volume that a user deletes. The transaction must not be scoped.
func Forget(tx *store.Tx, random io.Reader, volume string) error {
	for _, b := range Holding(tx.Snapshot(), volume) {
		transfers.Unseal(b, volume)
		if err := transfers.PutStandby(tx, random, b); err != nil {
			return err
		}
	}
	return nil
}

// Trimmed records that a kept standby has only its sealed directory left, with a size. onNode is the seal that its node
// has, or nil. It replaces a record that has nothing in common with it, as after a restore of the state.
func Trimmed(tx *store.Tx, random io.Reader, seen *skepv1.Standby, onNode *skepv1.StandbySeal, bytes uint64) error {
	b := transfers.ReloadStandby(tx.Snapshot(), seen)
	if len(KeptVolumes(tx.Snapshot(), b)) == 0 || transfers.StandbyInUse(tx.Snapshot(), b.GetId()) {
		return nil
	}
	isOnNode := func(v *skepv1.TransferredVolume) bool { return transfers.CopyOf(onNode.GetVolumes(), v) != nil }
	if onNode != nil && !slices.ContainsFunc(b.GetSeal().GetVolumes(), isOnNode) {
		b.Seal = &skepv1.StandbySeal{Directory: onNode.GetDirectory(), Time: onNode.GetTime(), Volumes: onNode.GetVolumes()}
	}
	b.State, b.KeptBytes = skepv1.Standby_FORMER, &bytes
	return transfers.PutStandby(tx, random, b)
}
