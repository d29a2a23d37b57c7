package node

import (
	"context"
	"crypto/rand"
	"io"
	"time"

	"github.com/skep-dev/skep/internal/control/tunnelbroker"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// newVolumeControllers assembles the leader's side of the moves and backups of volumes.
func (r *managerRole) newVolumeControllers(m *member, tunnels *tunnelbroker.Broker) (*volumemover.Mover, *volumebackups.Controller) {
	clock := m.cfg.Clock
	if clock == nil {
		clock = time.Now
	}
	dial := r.volumeDialer(tunnels)
	mover := volumemover.New(volumemover.Config{
		State: r.replica, Dial: dial, Random: rand.Reader, Clock: clock, Repository: volumebackups.Repository, Log: r.log,
	})
	backups := volumebackups.New(volumebackups.Config{
		State: r.replica, Dial: dial, Mover: mover, NodeID: m.creds.NodeID(), Random: rand.Reader, Clock: clock, Log: r.log,
		Swarm: func(ctx context.Context) ([]byte, error) { return r.backup(ctx, m.cfg.Version) },
	})
	r.registry.MustRegister(backups.Metrics())
	return mover, backups
}

func (r *managerRole) volumeDialer(tunnels *tunnelbroker.Broker) volumecall.Dialer {
	return func(ctx context.Context, nodeID string) (io.ReadWriteCloser, error) {
		return tunnels.Dial(ctx, r.route(), nodeID, volumecall.Handler)
	}
}
