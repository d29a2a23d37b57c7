package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// catchUpTimeout bounds how long a backup waits for this manager to catch up with the leader.
const catchUpTimeout = 30 * time.Second

// Backup implements skepapi.Backups.
func (s *membership) Backup(ctx context.Context, stale bool) ([]byte, error) {
	role, err := s.role()
	if err != nil {
		return nil, err
	}
	if !stale {
		if err := catchUp(ctx, role); err != nil {
			return nil, err
		}
	}
	return role.backup(ctx, s.cfg.Version)
}

// backup encodes this manager's copy of the state.
func (r *managerRole) backup(ctx context.Context, version string) ([]byte, error) {
	state, index, err := r.replica.Copy(ctx)
	if err != nil {
		return nil, err
	}
	if len(state.GetStore().GetClusters()) == 0 {
		return nil, model.Errorf(model.Unavailable, "this manager has no state of the swarm yet")
	}
	return statebackup.Encode(statebackup.Info{
		ClusterID: state.GetStore().GetClusters()[0].GetId(), NodeID: r.creds.NodeID(),
		Index: index, CreatedAt: time.Now(), Version: version,
	}, state)
}

// catchUp returns when this manager has everything that the leader had acknowledged.
func catchUp(ctx context.Context, role *managerRole) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	leader, err := skepv1.NewInsightClient(role.route()).Overview(ctx, new(skepv1.OverviewRequest))
	if err != nil {
		return fmt.Errorf("%w\nWithout a leader, this manager cannot know whether its state is the newest. "+
			"`skep backup create --stale` backs it up as it is", err)
	}
	for at := role.replica.Follow(); at.Snapshot().Index() < leader.GetRaftIndex(); {
		if _, _, err := at.Next(ctx); err != nil {
			return model.Errorf(model.Unavailable, "this manager is behind the leader, at %d of %d, and does not catch up: "+
				"make the backup on another one", at.Snapshot().Index(), leader.GetRaftIndex())
		}
	}
	return nil
}

// Restore implements skepapi.Backups.
func (s *membership) Restore(ctx context.Context, data []byte, req client.RestoreOptions) (client.Restored, error) {
	end, err := s.begin(ctx)
	if err != nil {
		return client.Restored{}, err
	}
	defer end()
	if s.Status().LocalNodeState != swarm.LocalNodeStateInactive {
		return client.Restored{}, errInSwarm()
	}
	info, state, err := statebackup.Parse(data)
	if err != nil {
		return client.Restored{}, err
	}
	if err := prepareState(info, state); err != nil {
		return client.Restored{}, err
	}
	if err := statebackup.BeginGeneration(state, info.Index, nil, rand.Reader, time.Now()); err != nil {
		return client.Restored{}, err
	}
	nodes := state.GetStore().GetNodes()
	removed := statebackup.Adapt(state, req.Alone, time.Now())
	warnings := statebackup.Warnings(nodes, state)
	cluster := state.GetStore().GetClusters()[0]
	id, err := recovery.RestoredIdentity(cluster)
	if err != nil {
		return client.Restored{}, err
	}
	m, err := s.startRestored(ctx, state, info.Index, req, id)
	if err != nil {
		return client.Restored{}, err
	}
	return client.Restored{
		NodeID: m.creds.NodeID(), ClusterID: cluster.GetId(), CreatedAt: info.CreatedAt,
		RemovedManagers: removed.Managers, RemovedWorkers: removed.Workers, OrphanedTasks: removed.Tasks,
		Locked: pki.ManagersKEK(cluster) != nil, Warnings: warnings,
	}, nil
}

// prepareState changes the records of a state from a backup, which still has its nodes, to those of a restored one.
func prepareState(info statebackup.Info, state *api.Snapshot) error {
	if err := statebackup.Migrate(state, info.Index, rand.Reader, time.Now()); err != nil {
		return err
	}
	if err := statebackup.RecordVolumes(state, info.Index, rand.Reader, time.Now()); err != nil {
		return err
	}
	if err := statebackup.ResetSchedules(state, info.Index, rand.Reader, time.Now()); err != nil {
		return err
	}
	if err := statebackup.ForgetTransfers(state, info.Index, rand.Reader, time.Now()); err != nil {
		return err
	}
	return statebackup.RecordAge(state, info, rand.Reader, time.Now())
}

// startRestored makes this node the only manager of a restored state. The caller has called begin.
func (s *membership) startRestored(
	ctx context.Context, state *api.Snapshot, index uint64, o client.RestoreOptions, id keystore.Identity,
) (*member, error) {
	saved, err := s.addresses(ctx, cmp.Or(o.ListenAddr, defaultListen), o.AdvertiseAddr, o.DataPathAddr)
	if err != nil {
		return nil, err
	}
	cluster := state.GetStore().GetClusters()[0]
	saved.DefaultAddressPool, saved.SubnetSize = cluster.GetDefaultAddressPool(), cluster.GetSubnetSize()
	saved.DataPathPort = cluster.GetVXLANUDPPort()
	m, err := s.placeRestored(cluster, state, index, saved, id)
	if err != nil {
		return nil, errors.Join(err, s.clear())
	}
	s.start(m)
	wait, cancel := context.WithTimeout(ctx, activateTimeout)
	defer cancel()
	if err := s.active(wait, m); err != nil {
		return nil, errors.Join(err, s.clear())
	}
	s.cfg.Log.Info("swarm restored from a backup", slog.String("node_id", m.creds.NodeID()),
		slog.String("cluster_id", cluster.GetId()), slog.Uint64("index", index))
	return m, nil
}

// placeRestored writes the files from which a manager starts with a restored state. The file that
// marks the node as a swarm member is written last.
func (s *membership) placeRestored(
	cluster *api.Cluster, state *api.Snapshot, index uint64, saved address.Saved, id keystore.Identity,
) (*member, error) {
	if err := errors.Join(os.MkdirAll(s.dir, 0o700),
		s.keys.SaveManager(id, pki.ManagersKEK(cluster), cluster.GetMeta().GetVersion().GetIndex())); err != nil {
		return nil, err
	}
	m, err := newMember(s.cfg, s.dir, saved, s.keys, id)
	if err != nil {
		return nil, err
	}
	if err := replica.Restore(m.raftDir(), s.keys, m.creds.NodeID(), saved.AdvertiseAddr, state, index, s.cfg.Log); err != nil {
		return nil, err
	}
	m.founding = &manager.Bootstrap{ClusterID: cluster.GetId(), Certificate: id.ChainPEM, VXLANUDPPort: cluster.GetVXLANUDPPort()}
	return m, saved.Save(s.dir)
}

// StoreBackup implements skepapi.Backups.
func (s *membership) StoreBackup(ctx context.Context) (string, error) {
	if _, err := s.role(); err != nil {
		return "", err
	}
	return s.backups.Request(ctx)
}

// State implements recovery.Source.
func (s *membership) State() *store.Snapshot {
	role, err := s.role()
	if err != nil {
		return nil
	}
	return role.replica.View()
}
