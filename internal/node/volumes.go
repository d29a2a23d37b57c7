package node

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/control/tunnelbroker"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// newVolumeControllers assembles the leader's side of the moves and backups of volumes.
func (r *managerRole) newVolumeControllers(
	m *member, tunnels *tunnelbroker.Broker, images volumebackups.ImageReader,
) (*volumemover.Mover, *volumebackups.Controller) {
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
		Swarm:  func(ctx context.Context) ([]byte, error) { return r.backup(ctx, m.cfg.Version) },
		Images: images, Engine: m.cfg.Engine,
	})
	r.registry.MustRegister(backups.Metrics())
	return mover, backups
}

func (r *managerRole) volumeDialer(tunnels *tunnelbroker.Broker) volumecall.Dialer {
	return func(ctx context.Context, nodeID string) (io.ReadWriteCloser, error) {
		return tunnels.Dial(ctx, r.route(), nodeID, volumecall.Handler)
	}
}

// volumeChecks returns the host checks of the node's volumes and standby copies.
func volumeChecks(cfg *Config) []checks.Check {
	list := []checks.Check{checks.VolumeSpace(filepath.Join(cfg.DataRoot, "volumes"), cfg.DataRoot)}
	standbys, ok := cfg.Engine.(runtime.Standbys)
	if !ok {
		return list
	}
	return append(list, checks.Check{
		Name: standby.DamageCheck, For: "intact standby copies", Lost: "a failover to it needs --accept-damage", Fresh: 30 * time.Second,
		Remedy: "the daemon's log names the files; check the disk, and wait for the next round, which needs the source",
		Probe: func(context.Context) error {
			if dirs := standbys.DamagedStandbys(); len(dirs) > 0 { // all teams see this text, so it names no volume or file
				return errors.New("a standby copy is damaged in " + strings.Join(dirs, ", "))
			}
			return nil
		},
	})
}
