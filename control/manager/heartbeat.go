package manager

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/store"
)

const (
	// heartbeatKind is the kind of the resource that says that a swarm's heartbeat period counts
	// as it is stored.
	heartbeatKind = "skep.heartbeat"
	// dockerHeartbeat is what swarms store that never chose a period: Docker's, and those of
	// versions that took it for no choice.
	dockerHeartbeat = 5 * time.Second
)

func heartbeatSetting() store.Setting[*emptypb.Empty] {
	return store.Setting[*emptypb.Empty]{
		Kind:        heartbeatKind,
		Description: "the heartbeat period of the cluster's spec counts as it is",
	}
}

// settleHeartbeat gives a swarm that never chose a heartbeat period our default, once. A period of
// five seconds that somebody chose for a new swarm, or chooses later, is one.
func (m *Manager) settleHeartbeat(tx *store.Tx, founded bool) error {
	stored := tx.Snapshot().Cluster()
	if settled, _ := tx.Snapshot().OnlyOf(heartbeatKind); settled != nil || stored == nil {
		return nil
	}
	if !founded && stored.GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration() == dockerHeartbeat {
		c := model.Clone(stored)
		c.Spec.Dispatcher.HeartbeatPeriod = durationpb.New(model.DefaultHeartbeat)
		if err := tx.Update(c); err != nil {
			return err
		}
	}
	return heartbeatSetting().Put(tx, m.random, new(emptypb.Empty))
}
