package volumemover

import (
	"context"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file serves the standbys that are kept as the last copy of their data.

// checkKeeper returns why a node cannot trim or install a kept standby now.
func checkKeeper(n *api.Node) error {
	if err := transfers.CheckNode(n); err != nil {
		return model.Errorf(model.Precondition, "%v, and has the standby copy: bring it back", err)
	}
	return nil
}

// trimStandby has a node delete the directory of a kept standby that is not sealed, and records the size of the other.
func (m *Mover) trimStandby(ctx context.Context, b *skepv1.Standby) error {
	reply, err := m.call(ctx, b.GetNodeId(), &skepv1.VolumeCall{
		Action: skepv1.VolumeCall_TRIM_STANDBY, Transfer: &skepv1.VolumeTransfer{Id: b.GetId()},
	})
	if err != nil {
		return err
	}
	var size uint64
	for _, v := range reply.GetVolumes() {
		size += uint64(max(0, v.GetBytes()))
	}
	return m.update(ctx, func(tx *store.Tx) error {
		return standby.Trimmed(tx, m.cfg.Random, b, reply.GetSeal(), size)
	})
}

// RecoverStandby implements skepv1.TransfersServer.
func (m *Mover) RecoverStandby(ctx context.Context, req *skepv1.KeptStandbySelector) (*skepv1.VolumeTransfer, error) {
	t, err := m.recoverStandby(ctx, req)
	return t, wire.ToStatus(err)
}

func (m *Mover) recoverStandby(ctx context.Context, req *skepv1.KeptStandbySelector) (*skepv1.VolumeTransfer, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	b, err := standby.FindKept(s, req.GetName())
	if err != nil {
		return nil, err
	}
	if err := checkKeeper(s.Node(b.GetNodeId())); err != nil {
		return nil, err
	}
	t, err := standby.NewRecovery(s, b, req.GetName())
	if err != nil {
		return nil, err
	}
	return m.startVerified(ctx, s, t, req.GetAcceptDamage(), req.GetDryRun())
}

// RemoveStandby implements skepv1.TransfersServer.
func (m *Mover) RemoveStandby(ctx context.Context, req *skepv1.KeptStandbySelector) (*skepv1.RemoveVolumeResponse, error) {
	var resp *skepv1.RemoveVolumeResponse
	err := m.users.Update(ctx, func(tx *store.Tx) error {
		b, err := standby.FindKept(tx.Snapshot(), req.GetName())
		if err != nil {
			return err
		}
		resp = describeKept(tx.Snapshot(), b)
		if req.GetDryRun() {
			return nil
		}
		return standby.Discard(tx, m.cfg.Random, b)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// describeKept lists what the removal of a kept standby deletes.
func describeKept(s *store.Snapshot, b *skepv1.Standby) *skepv1.RemoveVolumeResponse {
	names := standby.KeptInScope(s, b)
	deleted := &skepv1.NodeVolume{
		Name: strings.Join(names, ", "), NodeId: b.GetNodeId(), Hostname: b.GetNode(), Bytes: -1, WrittenAt: b.GetSeal().GetTime(),
	}
	if b.KeptBytes != nil {
		deleted.Bytes = int64(b.GetKeptBytes())
	}
	resp := &skepv1.RemoveVolumeResponse{
		Copies: []*skepv1.NodeVolume{deleted}, Warnings: []string{"no other reachable node has this data"},
	}
	if len(standby.LastCopies(s, b)) > len(names) {
		resp.Warnings = append(resp.Warnings, "its files are deleted only when the other volumes of that standby are no longer needed")
	}
	if !model.NodeReady(s.Node(b.GetNodeId())) {
		resp.Warnings = append(resp.Warnings, "node "+b.GetNode()+" deletes it when it is reachable again")
	}
	return resp
}
