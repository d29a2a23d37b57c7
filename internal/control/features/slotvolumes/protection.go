package slotvolumes

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetVolumeProtection implements skepv1.VolumesServer.
func (o *Server) GetVolumeProtection(ctx context.Context, _ *skepv1.GetVolumeProtectionRequest) (*skepv1.VolumeProtection, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return protection(s), nil
}

// SetVolumeProtection implements skepv1.VolumesServer.
func (o *Server) SetVolumeProtection(ctx context.Context, req *skepv1.SetVolumeProtectionRequest) (*skepv1.VolumeProtection, error) {
	var resp *skepv1.VolumeProtection
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		err := volumes.SetProtection(tx, o.random, req.GetOn())
		resp = protection(tx.Snapshot())
		return err
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

func protection(s *store.Snapshot) *skepv1.VolumeProtection {
	return &skepv1.VolumeProtection{On: volumes.Settings(s).GetProtect(), WaitAfterNodeRemoval: true, Services: volumes.ProtectableServices(s)}
}
