package replica

import (
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// Peeked is the content of a manager's log, read without running the manager.
type Peeked struct {
	// Self is the member that the log belongs to.
	Self *api.RaftMember
	// Members is the committed membership, and State is the state in the newest snapshot. Both are
	// nil if no key decrypts the log.
	Members []*api.RaftMember
	State   *api.StoreSnapshot
	// Removed are the raft IDs of former members.
	Removed []uint64
	Disk    *raftstore.Peeked
	// Votes reports which members are voters. If no key decrypts the log, it comes from the snapshot.
	Votes map[uint64]bool
	// VoteState is the recorded vote state. Aside reports that the log lacked acknowledged entries and was moved aside.
	VoteState VoteState
	Aside     bool
}

// Peek reads the log in dir, as far as keys decrypt it, without modifying anything.
func Peek(dir string, log *slog.Logger, keys ...[]byte) (*Peeked, error) {
	voteState, _ := LoadVoteState(dir) // a corrupt file counts as empty until it is rewritten
	aside := voteState.Lost && !raftstore.Exists(dir)
	if aside {
		dir = raftstore.Aside(dir)
	}
	raw, err := raftstore.Peek(dir, log, keys...)
	if err != nil {
		return nil, err
	}
	p := &Peeked{Self: new(api.RaftMember), Disk: raw, VoteState: voteState, Aside: aside}
	if err := proto.Unmarshal(raw.Metadata, p.Self); err != nil {
		return nil, fmt.Errorf("decode raft metadata: %w", err)
	}
	if !raw.Sealed && raw.Snapshot != nil {
		if err := repairConf(raw.Snapshot, p.Self.GetRaftId()); err != nil {
			return nil, err
		}
	}
	if voteState.RaftID == p.Self.GetRaftId() && voteState.keeps(raw.Last, raw.HardState) {
		raw.HardState.Commit = new(max(raw.HardState.GetCommit(), voteState.Agreed))
	}
	p.Votes, err = votesAfter(raw.Snapshot, raw.Entries, raw.HardState.GetCommit())
	if err != nil {
		return nil, err
	}
	if raw.Sealed {
		return p, nil
	}
	ros := newRoster(p.Self.GetRaftId())
	if raw.Snapshot != nil {
		var s api.Snapshot
		if err := proto.Unmarshal(raw.Snapshot.GetData(), &s); err != nil {
			return nil, fmt.Errorf("decode snapshot: %w", err)
		}
		p.State, ros = s.GetStore(), rosterOf(p.Self.GetRaftId(), s.GetMembership())
	}
	for _, e := range raw.Entries {
		var cc raftpb.ConfChange
		var member api.RaftMember
		if e.GetType() != raftpb.EntryConfChange || e.GetIndex() > raw.HardState.GetCommit() || proto.Unmarshal(e.GetData(), &cc) != nil {
			continue
		}
		if cc.GetType() == raftpb.ConfChangeRemoveNode {
			delete(ros.members, cc.GetNodeId())
			ros.removed[cc.GetNodeId()] = true
		} else if proto.Unmarshal(cc.GetContext(), &member) == nil {
			ros.members[cc.GetNodeId()] = &member
		}
	}
	for _, id := range ros.ids() {
		p.Members = append(p.Members, ros.members[id])
	}
	p.Removed = ros.removedIDs()
	return p, nil
}
