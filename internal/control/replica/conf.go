package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// A snapshot is consistent as of its index: the state, the members with their nodes and addresses, the
// removed members and the voters. Later membership changes are log entries, each applied exactly once.

// raftStorage is the log as raft reads it.
type raftStorage struct {
	*raft.MemoryStorage

	m *member
}

// Snapshot returns the newest snapshot. Raft rejects a snapshot that does not list its receiver, so if
// a current member is missing, Snapshot requests a newer one and has raft retry.
func (s raftStorage) Snapshot() (*raftpb.Snapshot, error) {
	snap, err := s.MemoryStorage.Snapshot()
	if err != nil {
		return nil, err
	}
	known, lacks := confIDs(snap.GetMetadata().GetConfState()), false
	s.m.raw.WithProgress(func(id uint64, _ raft.ProgressType, _ tracker.Progress) {
		lacks = lacks || !slices.Contains(known, id)
	})
	if lacks {
		s.m.snap.wanted = true
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return snap, nil
}

// confIDs returns the IDs of the voters and learners.
func confIDs(conf *raftpb.ConfState) []uint64 {
	return slices.Concat(conf.GetVoters(), conf.GetLearners())
}

// repairConf repairs a snapshot's ConfState to match the membership at its index. Older leaders sent,
// and their followers stored, snapshots with the membership at the time of sending. The changes in
// between follow as entries, and applying them a second time can remove every voter, which makes raft
// panic. If this member is missing it is added as a learner, because raft rejects a snapshot that does
// not list its receiver. It is unknown whether a member removed later was a voter, so it is treated as
// one until its removal is applied.
func repairConf(s *raftpb.Snapshot, self uint64) error {
	membership, err := membershipIn(s.GetData())
	if err != nil {
		return err
	}
	conf, ros := s.GetMetadata().GetConfState(), rosterOf(self, membership)
	given := confIDs(conf)
	slices.Sort(given)
	if len(ros.members) == 0 || slices.Equal(given, ros.ids()) {
		return nil
	}
	repaired := new(raftpb.ConfState)
	for _, id := range ros.ids() {
		if slices.Contains(conf.GetLearners(), id) {
			repaired.Learners = append(repaired.Learners, id)
		} else {
			repaired.Voters = append(repaired.Voters, id)
		}
	}
	if ros.members[self] == nil && slices.Contains(given, self) {
		repaired.Learners = append(repaired.Learners, self)
	}
	s.Metadata = &raftpb.SnapshotMetadata{ConfState: repaired, Index: s.GetMetadata().Index, Term: s.GetMetadata().Term}
	return nil
}

// membershipIn returns the members in the data of a snapshot without decoding the state.
func membershipIn(data []byte) (*api.ClusterSnapshot, error) {
	const membershipField = 2 // of api.Snapshot
	membership := new(api.ClusterSnapshot)
	for len(data) > 0 {
		number, kind, n := protowire.ConsumeTag(data)
		if n < 0 {
			return nil, model.Wrap(model.Invalid, protowire.ParseError(n), "decode snapshot")
		}
		data = data[n:]
		n = protowire.ConsumeFieldValue(number, kind, data)
		if n < 0 {
			return nil, model.Wrap(model.Invalid, protowire.ParseError(n), "decode snapshot")
		}
		if number == membershipField && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(data)
			if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(value, membership); err != nil {
				return nil, fmt.Errorf("decode members of snapshot: %w", err)
			}
		}
		data = data[n:]
	}
	return membership, nil
}
