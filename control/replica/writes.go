package replica

import (
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A slow disk takes half a second for what it is asked to keep. A leader has to tell the others meanwhile that it
// lives, and they have to answer it. So another goroutine waits for the disk, for one write at a time. The owner goes
// on, and sends what rests on a write when that is done.

// diskTicks is for how long a leader waits for its disk before it has another member lead: as long as the disk
// does not answer, nobody can write.
const diskTicks = 3 * electionTick

// writes is what the disk has to do.
type writes struct {
	next  []*raftpb.Message // what raft wants kept, for the write after the one under way
	done  chan written      // gets what became of the one under way; nil without one
	ticks int               // since that began
}

// written is what became of a write.
type written struct {
	msgs []*raftpb.Message
	word *Word // nil if it is the same as before, or could not be written
	err  error
}

// write has the disk keep what there is to keep, unless it is still busy.
func (m *member) write() {
	if m.writes.done != nil {
		return
	}
	msgs := m.writes.next
	word := m.nextWord(msgs)
	if len(msgs) == 0 && word == nil {
		return
	}
	done := make(chan written, 1)
	m.writes = writes{done: done}
	go func() { done <- m.r.write(m.log, msgs, word) }()
}

// write keeps what raft wants kept, and then the word: it must not promise what the log does not have.
func (r *Replica) write(log durable, msgs []*raftpb.Message, word *Word) written {
	if r.cfg.slowDisk != nil {
		r.cfg.slowDisk()
	}
	w := written{msgs: msgs, err: keep(log, msgs)}
	if w.err != nil || word == nil {
		return w
	}
	if err := word.save(r.cfg.Dir); err != nil { // stops nothing: the log has it all as well
		r.cfg.Log.Warn("cannot record what this manager has acknowledged", slog.Any("error", err))
		return w
	}
	w.word = word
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

// noteWritten goes on with what waited for a write.
func (m *member) noteWritten(w written) error {
	m.writes.done = nil
	if w.err != nil {
		return w.err
	}
	if w.word != nil {
		m.word = *w.word
	}
	for _, msg := range w.msgs {
		if err := m.remember(msg); err != nil {
			return err
		}
		m.answer(msg.GetResponses())
	}
	return nil
}

// remember puts into memory what was made durable.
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

// answer sends what raft wants said after something was done, to others and to itself.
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

// tickDisk has another member lead if the disk does not answer.
func (m *member) tickDisk() {
	if m.writes.done == nil {
		return
	}
	if m.writes.ticks++; m.writes.ticks < diskTicks || !m.isLeader || m.alone() {
		return
	}
	m.writes.ticks = 0 // again after the same time
	m.r.cfg.Log.Warn("the disk of this manager does not answer; another manager shall lead", slog.String("dir", m.r.cfg.Dir),
		slog.Duration("waited", diskTicks*m.r.Tick()))
	if err := m.transfer(); err != nil {
		m.r.cfg.Log.Warn("cannot hand over leadership", slog.Any("error", err))
	}
}

// awaitDisk waits for the write under way. Nobody needs what follows from it any longer, but the last word has to know
// of a vote in it.
func (m *member) awaitDisk() {
	if m.writes.done == nil {
		return
	}
	w := <-m.writes.done
	if w.word != nil {
		m.word = *w.word
	}
	for _, msg := range w.msgs {
		if hard := hardState(msg); hard != nil && w.err == nil {
			_ = m.storage.SetHardState(hard) // never fails
		}
	}
}
