package replica

import (
	"errors"
	"log/slog"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Stored returns the last state known to be committed in the log in dir, and its index. It decrypts
// the log with keys and does not modify dir.
func Stored(dir string, log *slog.Logger, keys ...[]byte) (*api.Snapshot, uint64, error) {
	p, err := Peek(dir, log, keys...)
	if err != nil {
		return nil, 0, err
	}
	if p.Disk.Sealed {
		return nil, 0, model.Errorf(model.Precondition, "no key of this node decrypts its raft log")
	}
	index := p.Disk.Snapshot.GetMetadata().GetIndex()
	if err := store.CheckState(&api.Snapshot{Store: p.State}, feature.LevelNewest); err != nil {
		return nil, 0, err
	}
	state := store.Decode(p.State, index)
	for _, e := range p.Disk.Entries {
		if e.GetIndex() <= index || e.GetIndex() > p.Disk.HardState.GetCommit() {
			continue
		}
		index = e.GetIndex()
		if e.GetType() != raftpb.EntryNormal || len(e.GetData()) == 0 {
			continue
		}
		next, _, err := decodeAndApply(state, e, feature.LevelNewest)
		if _, old := errors.AsType[*feature.TooOldError](err); old {
			return nil, 0, err
		}
		if err == nil { // invalid entries are skipped, as in applyNormal
			state = next
		}
	}
	return &api.Snapshot{
		Version: api.Snapshot_V0, Membership: &api.ClusterSnapshot{Members: p.Members, Removed: p.Removed}, Store: store.Encode(state),
	}, index, nil
}
