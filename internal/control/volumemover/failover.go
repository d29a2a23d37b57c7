package volumemover

import (
	"cmp"
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// FailOverVolume implements skepv1.TransfersServer.
func (m *Mover) FailOverVolume(ctx context.Context, req *skepv1.FailOverVolumeRequest) (*skepv1.VolumeTransfer, error) {
	return m.withSlot(ctx, req.GetName(), func(s *store.Snapshot, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
		t, err := transfers.NewFailover(s, slot)
		if err := cmp.Or(checkScope(s, t), err); err != nil {
			return nil, err
		}
		if err := transfers.CheckNode(s.Node(t.GetToNodeId())); err != nil {
			return nil, model.Errorf(model.Precondition, "%v, and has the standby copy: bring it back", err)
		}
		t.NodeIsOff = req.GetNodeIsOff()
		return m.startVerified(ctx, s, t, req.GetAcceptDamage(), req.GetDryRun())
	})
}

// fillInFromSeal completes the volumes of a transfer from the seal on its target node, which may be newer than its record.
func (m *Mover) fillInFromSeal(ctx context.Context, t *skepv1.VolumeTransfer) error {
	reply, err := m.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE_STANDBY, Transfer: t})
	if err != nil {
		return err
	}
	if !transfers.Covers(reply.GetSeal(), t) {
		return model.Errorf(model.Precondition, "node %s no longer has the standby copy of %s: bring node %s back, or, if there is a backup, "+
			"run `skep volume restore %[2]s`", t.GetTo(), volumes.SlotName(t.GetSlots()[0]), t.GetFrom())
	}
	t.Standby.Time = reply.GetSeal().GetTime()
	for _, v := range t.GetVolumes() {
		v.Labels = transfers.SealedFor(reply.GetSeal(), t, v).GetLabels()
	}
	return m.assignNewIDs(t)
}
