package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// ErrLost is returned by Run when the log lacks entries that this member had acknowledged, because the
// disk was corrupted or rolled back. Other members may rely on those entries, so this member has moved
// its log aside and no longer votes or acknowledges. The next Run with this directory and a JoinAddr
// asks the others to remove the old member, which needs a quorum without it, and joins as a new one.
var ErrLost = errors.New("this manager lost entries of its raft log that it had acknowledged. It comes back as a new member " +
	"when more than half of the managers run without it; see `skep recover`")

// errLostEnd is ErrLost before the log is set aside.
var errLostEnd = errors.New("the raft log lacks acknowledged entries")

// giveUp moves the log aside. This member no longer participates in raft.
func (r *Replica) giveUp(w VoteState) error {
	w.Lost = true
	if err := w.save(r.cfg.Dir); err != nil { // first, to record why the log is missing
		return err
	}
	if err := raftstore.SetAside(r.cfg.Dir); err != nil {
		return err
	}
	r.cfg.Log.Error("the raft log lacks entries that this manager had acknowledged: it is set aside, and this manager comes back "+
		"as a new member",
		slog.String("raft_id", fmt.Sprintf("%x", w.RaftID)), slog.Uint64("acknowledged", w.Agreed),
		slog.String("aside", raftstore.Aside(r.cfg.Dir)))
	return ErrLost
}

// replace asks the other members to remove the member that lost its log, and joins as a new one.
func (r *Replica) replace(ctx context.Context, old VoteState) (*member, error) {
	if err := raftstore.SetAside(r.cfg.Dir); err != nil { // the previous attempt may have been interrupted
		return nil, err
	}
	if r.cfg.JoinAddr == "" {
		return nil, ErrLost
	}
	if err := r.askToRemove(ctx, old.RaftID); err != nil {
		return nil, fmt.Errorf("%w. The others do not remove its old member %x yet: %w", ErrLost, old.RaftID, err)
	}
	if err := removeVoteState(r.cfg.Dir); err != nil {
		return nil, err
	}
	return r.join(ctx)
}

// Reclaim restores a log that was moved aside, for --force-new-cluster. The entries that it lacks are
// then lost for good. Without such a log, Reclaim does nothing.
func Reclaim(dir string) error {
	w, err := LoadVoteState(dir)
	if err != nil || !w.Lost {
		return nil //nolint:nilerr // without a readable file nothing is known to be set aside
	}
	if !raftstore.Exists(dir) {
		if err := raftstore.TakeBack(dir); err != nil {
			return err
		}
	}
	w.Lost, w.Alone = false, true
	return w.save(dir)
}

// askToRemove asks the manager at cfg.JoinAddr, which forwards to the leader, to remove a member.
func (r *Replica) askToRemove(ctx context.Context, id uint64) error {
	conn, err := r.cfg.Dial(ctx, r.cfg.JoinAddr)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", r.cfg.JoinAddr, err)
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	_, err = api.NewRaftMembershipClient(conn).Leave(ctx, &api.LeaveRequest{Node: &api.RaftMember{RaftId: id}})
	return err
}

// raftError is the panic value used when the raft library finds its log or a received message inconsistent.
type raftError string

// Error returns the library's text.
func (f raftError) Error() string { return string(f) }

// recoverRaft converts a panic in raft to an error. Runtime errors are bugs and keep panicking.
func recoverRaft(err *error) {
	fault := recover()
	if fault == nil {
		return
	}
	if _, bug := fault.(runtime.Error); bug {
		panic(fault)
	}
	*err = model.Errorf(model.Internal, "raft cannot continue with the data on this manager's disk or from another manager: %v. "+
		"If the others run, let it leave (`skep nodes leave --force`) and join again; else see `skep recover`", fault)
}

// checkVoteState verifies the log against this member's recorded vote and acknowledgements, and raises hard's
// commit index to the recorded one. A sole manager continues with what is left, since no other copy exists.
func (m *member) checkVoteState(loaded *raftstore.Loaded, hard *raftpb.HardState) error {
	w, last := m.voteState, loaded.Snapshot.GetMetadata().GetIndex()
	if n := len(loaded.Entries); n > 0 {
		last = loaded.Entries[n-1].GetIndex()
	}
	switch {
	case w.RaftID != m.id: // no record, or one from an earlier membership of this node
		return nil
	case w.keeps(last, hard):
		hard.Commit = new(max(hard.GetCommit(), w.Agreed)) // the log persists it only with the next write
		return nil
	case w.Alone:
		m.r.cfg.Log.Error("the raft log is truncated, and no other manager has a copy: the latest changes are lost",
			slog.Uint64("acknowledged", w.Agreed), slog.Uint64("left", last))
		return nil
	default:
		return errLostEnd
	}
}

// stepRaft passes a message to raft. The commit index in a heartbeat never exceeds what the member has
// acknowledged, so if it is beyond the end of the log, the member has lost entries.
func (m *member) stepRaft(msg *raftpb.Message) (err error) {
	if msg.GetType() == raftpb.MsgHeartbeat {
		defer func() {
			fault := recover()
			if _, lost := fault.(raftError); lost {
				m.voteState.RaftID, m.voteState.Agreed = m.id, msg.GetCommit()
				m.failure = errLostEnd
			} else if fault != nil {
				panic(fault)
			}
		}()
	}
	return m.raw.Step(msg)
}

// hasLost reports whether a member rejects an append because it lacks entries that it had acknowledged. Raft
// would resend them in a tight loop. The member detects its loss at the next heartbeat.
func (m *member) hasLost(refusal *raftpb.Message) bool {
	lost := false
	m.raw.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		lost = lost || id == refusal.GetFrom() && refusal.GetIndex() <= p.Match
	})
	return lost
}
