package replica

import (
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A write to a slow disk can take half a second, during which the leader must keep sending heartbeats and the
// followers must keep responding. So writes run in another goroutine, one at a time. The owner carries on,
// and sends the messages that depend on a write once it completes.

// diskTicks is how long a leader waits for its disk before it transfers leadership: a stalled disk on the
// leader blocks all writes.
const diskTicks = 3 * electionTick

// writes tracks the disk writes that are queued or in progress.
type writes struct {
	next  []*raftpb.Message // storage messages queued for the next write
	done  chan written      // receives the result of the current write; nil if there is none
	ticks int               // since the current write began
}

// written is the result of a write.
type written struct {
	msgs      []*raftpb.Message
	voteState *VoteState // nil if it is the same as before, or could not be written
	err       error
}

// write starts writing whatever is queued, unless a write is in progress.
func (m *member) write() {
	if m.writes.done != nil {
		return
	}
	msgs := m.writes.next
	voteState := m.nextVoteState(msgs)
	if len(msgs) == 0 && voteState == nil {
		return
	}
	done := make(chan written, 1)
	m.writes = writes{done: done}
	go func() { done <- m.r.write(m.log, msgs, voteState) }()
}

// write persists msgs and then the vote state, which must never be ahead of the log.
func (r *Replica) write(log durable, msgs []*raftpb.Message, voteState *VoteState) written {
	if r.cfg.slowDisk != nil {
		r.cfg.slowDisk()
	}
	w := written{msgs: msgs, err: keep(log, msgs)}
	if w.err != nil || voteState == nil {
		return w
	}
	if err := voteState.save(r.cfg.Dir); err != nil { // not fatal: the log holds the same information
		r.cfg.Log.Warn("cannot record what this manager has acknowledged", slog.Any("error", err))
		return w
	}
	w.voteState = voteState
	return w
}

// durable is the part of a disk.Log that is used by other goroutines than the owner.
type durable interface {
	Save(state *raftpb.HardState, entries []*raftpb.Entry) error
	MarkSnapshot(meta *raftpb.SnapshotMetadata) error
	SaveSnapshotFile(s *raftpb.Snapshot) error
}

// keep makes durable what the messages carry, with one write for all entries up to a snapshot.
func keep(log durable, msgs []*raftpb.Message) error {
	var hard *raftpb.HardState
	var entries []*raftpb.Entry
	for _, msg := range msgs {
		if s := msg.GetSnapshot(); !raft.IsEmptySnap(s) {
			if err := log.Save(hard, entries); err != nil {
				return err
			}
			hard, entries = nil, nil
			if err := log.MarkSnapshot(s.GetMetadata()); err != nil {
				return err
			}
			if err := log.SaveSnapshotFile(s); err != nil {
				return err
			}
		}
		if state := hardState(msg); state != nil {
			hard = state
		}
		entries = append(entries, msg.GetEntries()...)
	}
	return log.Save(hard, entries)
}

// hardState returns the state that a message to the disk carries, nil if it has not changed.
func hardState(msg *raftpb.Message) *raftpb.HardState {
	if msg.Term == nil {
		return nil
	}
	return &raftpb.HardState{Term: msg.Term, Vote: msg.Vote, Commit: msg.Commit}
}

// noteWritten finishes the work that was waiting for a write.
func (m *member) noteWritten(w written) error {
	m.writes.done = nil
	if w.err != nil {
		return w.err
	}
	if w.voteState != nil {
		m.voteState = *w.voteState
	}
	for _, msg := range w.msgs {
		if err := m.remember(msg); err != nil {
			return err
		}
		m.answer(msg.GetResponses())
	}
	return nil
}

// remember applies a persisted message to the in-memory storage.
func (m *member) remember(msg *raftpb.Message) error {
	s := msg.GetSnapshot()
	if !raft.IsEmptySnap(s) {
		if err := m.storage.ApplySnapshot(s); err != nil {
			return fmt.Errorf("restore snapshot: %w", err)
		}
	}
	if hard := hardState(msg); hard != nil {
		if err := m.storage.SetHardState(hard); err != nil {
			return err
		}
	}
	if err := m.append(msg.GetEntries()); err != nil {
		return err
	}
	if !raft.IsEmptySnap(s) {
		return m.restore(s)
	}
	return nil
}

// append adds entries to the log in memory.
func (m *member) append(entries []*raftpb.Entry) error {
	for _, e := range entries {
		m.snap.logged += len(e.GetData())
	}
	return m.storage.Append(entries)
}

// answer delivers the responses to a completed storage message, to peers and to the local raft node.
func (m *member) answer(responses []*raftpb.Message) {
	m.send(responses)
	for _, msg := range responses {
		if msg.GetTo() != m.id {
			continue
		}
		if err := m.raw.Step(msg); err != nil { // the swarm has removed this member
			m.r.cfg.Log.Debug("step raft message", slog.String("type", msg.GetType().String()), slog.Any("error", err))
		}
	}
}

// tickDisk transfers leadership if the disk has stalled.
func (m *member) tickDisk() {
	if m.writes.done == nil {
		return
	}
	m.writes.ticks++
	if m.writes.ticks < diskTicks || !m.isLeader || m.alone() {
		return
	}
	m.writes.ticks = 0 // retry after the same interval
	m.r.cfg.Log.Warn("the disk of this manager is not responding; transferring leadership", slog.String("dir", m.r.cfg.Dir),
		slog.Duration("waited", diskTicks*m.r.Tick()))
	if err := m.transfer(m.successor()); err != nil {
		m.r.cfg.Log.Warn("cannot hand over leadership", slog.Any("error", err))
	}
}

// awaitDisk waits for the write in progress. Its responses are no longer needed, but the final vote state
// must include any vote in it.
func (m *member) awaitDisk() {
	if m.writes.done == nil {
		return
	}
	w := <-m.writes.done
	if w.voteState != nil {
		m.voteState = *w.voteState
	}
	for _, msg := range w.msgs {
		if hard := hardState(msg); hard != nil && w.err == nil {
			_ = m.storage.SetHardState(hard) // never fails
		}
	}
}
