package manager

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// heartbeatKind is the kind of the marker resource that makes a swarm's stored heartbeat period
	// authoritative.
	heartbeatKind = "skep.heartbeat"
	// dockerHeartbeat is the period stored by swarms that never configured one: Docker's swarms, and those
	// of Skep versions that treated this value as unset.
	dockerHeartbeat = 5 * time.Second
)

func heartbeatSetting() store.Setting[*emptypb.Empty] {
	return store.Setting[*emptypb.Empty]{
		Kind:        heartbeatKind,
		Description: "the heartbeat period of the cluster's spec counts as it is",
	}
}

// settleHeartbeat migrates a swarm that never configured a heartbeat period to Skep's default, once. A
// period of five seconds that is set for a new swarm, or after the migration, is kept.
func (m *Manager) settleHeartbeat(tx *store.Tx, founded bool) error {
	stored := tx.Snapshot().Cluster()
	if settled, _ := tx.Snapshot().OnlyOf(heartbeatKind); settled != nil || stored == nil {
		return nil
	}
	if !founded && stored.GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration() == dockerHeartbeat {
		c := model.Clone(stored)
		c.Spec.Dispatcher.HeartbeatPeriod = durationpb.New(nodespec.DefaultHeartbeat)
		if err := tx.Update(c); err != nil {
			return err
		}
	}
	return heartbeatSetting().Put(tx, m.random, new(emptypb.Empty))
}
