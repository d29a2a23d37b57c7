package replica

import (
	"context"
	"encoding/binary"

	"go.etcd.io/raft/v3"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// readTicks is the timeout of an unconfirmed round. A leader that has lost its quorum steps down
// within two election timeouts, which fails the round.
const readTicks = 2*electionTick + 1

// reads tracks the pending calls of Read. One round of heartbeats, acknowledged by a quorum, serves
// all calls that arrived before it began; calls that arrive meanwhile share the next round.
type reads struct {
	waiting   []chan<- error // for the next round; from maxPending on callers wait
	round     []chan<- error // for the round under way
	number    uint64         // of the newest round
	ticks     int            // since the round began
	confirmed bool           // a majority has answered
	index     uint64         // what must be applied before the round's reads are answered
}

// Read implements State.
func (r *Replica) Read(ctx context.Context) (*store.Snapshot, error) {
	if s := r.status.Load(); !s.leading {
		return nil, model.ErrUnconfirmed
	}
	if r.members.Load().alone() {
		return r.feed.view(), nil // no other member can have been elected
	}
	done := make(chan error, 1)
	select {
	case r.reads <- done:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-r.stopped:
		return nil, errStopped
	}
	select {
	case err := <-done:
		if err != nil {
			return nil, err
		}
		return r.feed.view(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-r.stopped:
		return nil, errStopped
	}
}

// read accepts a read along with any others that are queued.
func (m *member) read(first chan<- error) {
	m.reads.waiting = append(m.reads.waiting, first)
	for range len(m.r.reads) {
		m.reads.waiting = append(m.reads.waiting, <-m.r.reads) // the owner is the only receiver, so this cannot block
	}
	if m.head == nil {
		m.dropReads()
		return
	}
	m.beginRound()
}

// beginRound asks all members whether this one still leads, for the reads that wait.
func (m *member) beginRound() {
	if len(m.reads.round) > 0 || len(m.reads.waiting) == 0 {
		return
	}
	m.reads.round, m.reads.waiting = m.reads.waiting, m.reads.round[:0]
	m.reads.number++
	m.reads.ticks, m.reads.confirmed = 0, false
	m.raw.ReadIndex(binary.BigEndian.AppendUint64(nil, m.reads.number))
}

// noteReads answers the round's reads when a majority has confirmed that this member led
// after it began, and what was committed by then is applied.
func (m *member) noteReads(states []raft.ReadState) {
	for _, s := range states {
		if binary.BigEndian.Uint64(s.RequestCtx) == m.reads.number {
			m.reads.confirmed, m.reads.index = true, s.Index
		}
	}
	if len(m.reads.round) == 0 {
		return
	}
	// Raft keeps waiting for other members even if they have since ceased to be voters.
	if m.isLeader && m.alone() || m.reads.confirmed && m.applied >= m.reads.index {
		m.answerRound(nil)
		m.beginRound()
	}
}

// tickReads fails a round that has timed out.
func (m *member) tickReads() {
	if len(m.reads.round) == 0 {
		return
	}
	m.reads.ticks++
	if m.reads.ticks > readTicks {
		m.answerRound(model.ErrUnconfirmed)
		m.beginRound()
	}
}

func (m *member) answerRound(err error) {
	for _, done := range m.reads.round {
		done <- err
	}
	clear(m.reads.round)
	m.reads.round = m.reads.round[:0]
}

// dropReads fails all reads because this member is not the leader.
func (m *member) dropReads() {
	m.answerRound(model.ErrUnconfirmed)
	m.reads.round, m.reads.waiting = m.reads.waiting, m.reads.round
	m.answerRound(model.ErrUnconfirmed)
}
