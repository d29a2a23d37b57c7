package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// Copy returns a consistent copy of this manager's state and membership, and its log index. The
// copy may lag behind the leader.
func (r *Replica) Copy(ctx context.Context) (*api.Snapshot, uint64, error) {
	var state *store.Snapshot
	var ros *roster
	if err := r.call(ctx, func(m *member) { state, ros = m.state, m.ros }); err != nil {
		return nil, 0, err
	}
	return &api.Snapshot{Version: api.Snapshot_V0, Membership: membershipOf(ros), Store: store.Encode(state)}, state.Index(), nil
}

// Restore creates a log in dir that starts from state at index, with the given node as the only
// member. All members listed in state are marked as removed. The next Replica that runs in dir
// resumes from this log.
func Restore(dir string, keys Keys, nodeID, addr string, state *api.Snapshot, index uint64, log *slog.Logger) (err error) {
	if err := store.CheckState(state, feature.LevelNewest); err != nil {
		if old, ok := errors.AsType[*feature.TooOldError](err); ok {
			return model.Errorf(model.Precondition, "this version of Skep is too old for the state that is to be restored (%s): install %s",
				old.Why(), old.Install())
		}
		return err
	}
	old := newRoster(raft.None)
	for _, m := range state.GetMembership().GetMembers() {
		old.removed[m.GetRaftId()] = true
	}
	for _, id := range state.GetMembership().GetRemoved() {
		old.removed[id] = true
	}
	ros := newRoster(newRaftID(old))
	ros.removed = old.removed
	ros.members[ros.self] = &api.RaftMember{RaftId: ros.self, NodeId: nodeID, Addr: addr}
	self, err := proto.Marshal(ros.members[ros.self])
	if err != nil {
		return fmt.Errorf("restore raft log: %w", err)
	}
	state.Membership = membershipOf(ros)
	data, err := proto.Marshal(state)
	if err != nil {
		return fmt.Errorf("restore raft log: %w", err)
	}
	key, _, err := keys.DEKs()
	if err != nil {
		return fmt.Errorf("get raft log key: %w", err)
	}
	if err := errors.Join(raftstore.RemoveAll(dir), removeVoteState(dir)); err != nil {
		return err
	}
	l, err := raftstore.Create(dir, self, key, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close()) }()
	const term = 1
	meta := &raftpb.SnapshotMetadata{ConfState: &raftpb.ConfState{Voters: []uint64{ros.self}}, Index: new(index), Term: new(uint64(term))}
	if err := l.MarkSnapshot(meta); err != nil {
		return err
	}
	if err := l.SaveSnapshotFile(&raftpb.Snapshot{Data: data, Metadata: meta}); err != nil {
		return err
	}
	return l.Save(&raftpb.HardState{Term: new(uint64(term)), Vote: new(raft.None), Commit: new(index)}, nil)
}
