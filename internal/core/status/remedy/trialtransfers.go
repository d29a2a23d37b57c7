package remedy

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/placement"
)

// This file tries transfers. It runs the checks that need no node, and assumes that the nodes then do their part.

// transfer begins and completes the transfer of a step.
func (t *trial) transfer(tx *store.Tx, st *step) error {
	transfer, err := t.newTransfer(st)
	if err != nil {
		return err
	}
	transfer.Id, err = model.NewID(&t.ids)
	if err != nil {
		return err
	}
	if err := transfers.Gather(t.state, transfer); err != nil {
		return err
	}
	if len(transfer.GetVolumes()) == 0 && transfer.GetKind() != skepv1.VolumeTransfer_RESTORE {
		return errNotApplicable
	}
	to, err := t.someTarget(transfer)
	if err != nil {
		return err
	}
	if !t.anyNodeFits { // placement is expensive, so it comes after the other checks
		if err := t.begin(store.Begin(t.state, t.state.Index()+1, t.now), proto.CloneOf(transfer), to); err != nil {
			return err
		}
		to, err = transfers.Place(t.state, placement.Scheduler(t.state, t.state.Tasks()), transfer, nil)
		if err != nil {
			return err
		}
	}
	if err := t.begin(tx, transfer, to); err != nil {
		return err
	}
	for _, v := range transfer.GetVolumes() {
		v.NewId = transfer.GetId()
	}
	return cmp.Or(volumes.Switch(tx, &t.ids, transfer), transfers.Remove(tx, transfer))
}

func (t *trial) begin(tx *store.Tx, transfer *skepv1.VolumeTransfer, to *api.Node) error {
	transfer.ToNodeId, transfer.To = to.GetId(), model.NodeName(to)
	return cmp.Or(transfers.CheckNode(to), transfers.Gather(t.state, transfer), transfers.Begin(tx, &t.ids, transfer))
}

func (t *trial) newTransfer(st *step) (*skepv1.VolumeTransfer, error) {
	switch st.GetAction() {
	case skepv1.RemedyStep_FAILOVER:
		transfer, err := transfers.NewFailover(t.state, st.GetSlot())
		transfer.NodeIsOff = st.GetNodeIsOff()
		return transfer, err
	case skepv1.RemedyStep_REVERT:
		return transfers.NewRevert(t.state, st.GetSlot())
	case skepv1.RemedyStep_RECOVER:
		b, err := standby.FindKept(t.state, st.GetVolume())
		if err != nil {
			return nil, err
		}
		return standby.NewRecovery(t.state, b, st.GetVolume())
	case skepv1.RemedyStep_RESTORE:
		transfer, err := transfers.New(t.state, skepv1.VolumeTransfer_RESTORE, st.GetSlot())
		for _, v := range transfers.Record(t.state, st.GetSlot()).GetCurrent().GetVolumes() {
			transfer.Volumes = append(transfer.Volumes, &skepv1.TransferredVolume{Name: v.GetName()})
		}
		if transfers.HasSource(transfer) {
			transfer.ToNodeId = transfer.GetFromNodeId()
		} else if transfer.GetFromLost() {
			t.addSharedVolumes(transfer, st.GetSlot())
		}
		return transfer, err
	default:
		transfer, err := transfers.New(t.state, skepv1.VolumeTransfer_MOVE, st.GetSlot())
		if st.GetNodeId() == transfer.GetFromNodeId() {
			return nil, errNotApplicable
		}
		transfer.ToNodeId = st.GetNodeId()
		return transfer, err
	}
}

// addSharedVolumes adds what a restore after the loss of a node takes along: the volumes with backups of the slots that
// share data with one.
func (t *trial) addSharedVolumes(transfer *skepv1.VolumeTransfer, slot *skepv1.Slot) {
	if transfers.Gather(t.state, proto.CloneOf(transfer)) == nil { // none would stay behind
		return
	}
	for _, name := range restores.UnitOf(t.state, slot).Places {
		isNew := !volumes.IsDirectory(name) && !slices.Contains(transfers.Names(transfer), name)
		if isNew && len(restores.Holding(t.state, slot, []string{name})) > 0 {
			transfer.Volumes = append(transfer.Volumes, &skepv1.TransferredVolume{Name: name})
		}
	}
}

// someTarget returns the target node of a transfer or, if it has none yet, any other active node.
func (t *trial) someTarget(transfer *skepv1.VolumeTransfer) (*api.Node, error) {
	if to := t.state.Node(transfer.GetToNodeId()); to != nil {
		return to, nil
	}
	for n := range t.state.Nodes() {
		isActive := transfers.CheckNode(n) == nil && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE
		if isActive && n.GetId() != transfer.GetFromNodeId() {
			return n, nil
		}
	}
	return nil, errNotApplicable
}

func (t *trial) cancel(tx *store.Tx, slot volumes.Slot) error {
	active := transfers.Active(t.state, slot)
	if !transfers.Proceeding(active) {
		return errNotApplicable
	}
	return cmp.Or(transfers.Cancel(tx, &t.ids, active), t.endTransfers(tx))
}

// endTransfers does what the leader does at once with the transfers that can no longer succeed.
func (t *trial) endTransfers(tx *store.Tx) error {
	for _, transfer := range transfers.List(tx.Snapshot()) {
		if transfers.Ended(transfer) {
			continue
		}
		if action, why := transfers.Decide(tx.Snapshot(), transfer, transfers.Times{}); action == transfers.GiveUp {
			_ = transfers.Fail(tx, &t.ids, transfer, why) // if it refuses, the transfer stays in the way of the next step
			transfer = transfers.Reload(tx.Snapshot(), transfer)
		}
		if action, _ := transfers.Decide(tx.Snapshot(), transfer, transfers.Times{}); action != transfers.Unlock {
			continue
		}
		if err := transfers.Undone(tx, &t.ids, transfer); err != nil {
			return err
		}
	}
	return nil
}
