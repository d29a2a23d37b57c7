package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// member is what the owner goroutine owns: raft, the log and the state. Nothing else
// touches it.
type member struct {
	r       *Replica
	id      uint64
	raw     *raft.RawNode
	storage *raft.MemoryStorage
	log     *raftstore.Log

	state   *store.Snapshot // after the entry applied
	applied uint64          // index of the last entry applied
	last    uint64          // index of the last entry of the log, proposals included
	conf    *raftpb.ConfState
	ros     *roster // after the entry applied, as is conf
	// joined is the membership received on joining. It is used until the log catches up.
	joined *api.ClusterSnapshot
	// moves are the verified addresses of members that the log does not have yet.
	moves map[uint64]string

	term     uint64
	isLeader bool
	leadFrom uint64          // the no-op of this term; we lead once it is applied
	head     *store.Snapshot // state and everything in flight; nil when not leading
	pending  []*pending      // by index
	reads    reads

	leaderContact leaderContact
	silentTicks   int // ticks since the last message from the leader
	// unsure counts down the ticks during which a restarted member withholds its vote.
	unsure         int
	writes         writes
	voteState      VoteState // as persisted on disk
	tried          VoteState // the last one whose write was attempted
	voteStateDue   bool      // voteStateTimer is running
	voteStateNow   bool      // voteStateTimer has fired
	voteStateTimer *time.Timer
	// After a leader fails, this member campaigns when standTimer fires; see death.go.
	standTimer *time.Timer
	standEvery time.Duration
	standUntil time.Time

	requestID uint64
	snap      snapshots
	removed   bool // by the swarm: stop
	failure   error
}

// Run takes part in raft until ctx ends, which returns nil, or until this member is
// removed, which returns ErrRemoved. Any other error means that the member cannot go on.
// Run may be called once.
func (r *Replica) Run(ctx context.Context) (err error) {
	defer close(r.stopped)
	defer r.peers.close()
	defer recoverRaft(&err)
	m, err := r.start(ctx)
	if err != nil {
		return err
	}
	if err := m.takePart(ctx); !errors.Is(err, errLostEnd) {
		return err
	}
	return r.giveUp(m.voteState)
}

func (m *member) takePart(ctx context.Context) error {
	defer m.close()
	m.tried = m.voteState
	if err := m.beginRotation(); err != nil { // requested while we were not running
		return err
	}
	close(m.r.ready)
	err := m.loop(ctx)
	if err != nil && m.isLeader {
		m.handOver(ctx)
	}
	return err
}

func (m *member) close() {
	close(m.r.stopping)
	m.snap.wait.Wait()
	m.awaitDisk()
	m.voteStateNow = true
	if m.failure == nil {
		if voteState := m.nextVoteState(nil); voteState != nil {
			m.r.write(m.log, nil, voteState)
		}
	}
	m.voteStateTimer.Stop()
	m.standTimer.Stop()
	m.dropPending()
	m.dropReads()
	m.r.publishStatus(0, m.term, false)
	if err := m.log.Close(); err != nil {
		m.r.cfg.Log.Warn("close raft log", slog.Any("error", err))
	}
}

func (m *member) loop(ctx context.Context) error {
	// Jitter the first tick: members that tick in lockstep campaign simultaneously and split the vote.
	period := 1 + mathrand.N(m.r.Tick())
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	quiet := false
	for first := true; ; first = false {
		for m.raw.HasReady() && m.failure == nil {
			m.failure = m.handleReady()
			m.recordMoves()
		}
		switch {
		case m.failure != nil:
			return m.failure
		case m.removed:
			return ErrRemoved
		}
		m.write()
		if first && m.alone() { // a sole voter need not wait for an election timeout
			if err := m.raw.Campaign(); err != nil {
				return fmt.Errorf("start raft: %w", err)
			}
			continue
		}
		if quiet != m.quiet() {
			quiet = m.quiet()
			if quiet {
				ticker.Stop()
			} else {
				period = m.r.Tick()
				ticker.Reset(period)
			}
		}
		updates := m.r.updates
		if len(m.pending) >= maxPending {
			updates = nil // callers wait
		}
		reads := m.r.reads
		if len(m.reads.waiting) >= maxPending {
			reads = nil // likewise
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			if tick := m.r.Tick(); tick != period {
				period = tick
				ticker.Reset(period)
			}
			if !m.voting() {
				m.raw.Tick()
			}
			m.unsure = max(m.unsure-1, 0)
			m.tickReads()
			m.tickDisk()
			m.askAround()
			m.seekMoved()
			m.tickSilence()
		case w := <-m.writes.done:
			m.failure = m.noteWritten(w)
		case msg := <-m.r.inbox:
			m.step(msg)
			m.stepQueued()
			m.admit() // a message may show that a learner has caught up
		case u := <-updates:
			m.propose(collect(u, updates))
		case done := <-reads:
			m.read(done)
		case f := <-m.r.calls:
			f(m)
		case <-m.voteStateTimer.C:
			m.voteStateNow = true
		case <-m.standTimer.C:
			if err := m.stand(); err != nil {
				m.r.cfg.Log.Debug("stand for election", slog.Any("error", err))
			}
		case <-m.r.cfg.Keys.RotationWanted():
			m.failure = m.beginRotation()
		}
	}
}

// quiet reports whether ticking can stop: a leader without other members sends no heartbeats and
// cannot be replaced.
func (m *member) quiet() bool { return m.isLeader && m.alone() && len(m.conf.GetLearners()) == 0 }

// askAround makes a learner that has lost contact with the leader probe the other members, whose replies
// reveal whether it was removed. Voters find that out when they request votes.
func (m *member) askAround() {
	ros := m.r.members.Load()
	m.silentTicks++
	if ros.votes() || m.silentTicks%electionTick != 0 {
		return
	}
	var msgs []*raftpb.Message
	for _, id := range ros.ids() {
		msgs = append(msgs, &raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(m.id), To: new(id), Term: new(m.raw.BasicStatus().GetTerm()),
		})
	}
	m.send(msgs)
}

// alone reports whether this member is the only voter.
func (m *member) alone() bool { return m.r.members.Load().alone() }

// collect takes what else is queued, so that one write to disk serves many updates.
func collect(first *update, queue <-chan *update) []*update {
	batch := []*update{first}
	for len(batch) < maxBatch {
		select {
		case u := <-queue:
			batch = append(batch, u)
		default:
			return batch
		}
	}
	return batch
}

// stepQueued steps what else was received, so that one write to disk serves many messages.
func (m *member) stepQueued() {
	for range inboxSize {
		select {
		case msg := <-m.r.inbox:
			m.step(msg)
		default:
			return
		}
	}
}

func (m *member) step(msg *raftpb.Message) {
	switch msg.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		m.leaderContact, m.silentTicks, m.unsure = leaderContact{msg.GetFrom(), msg.GetTerm()}, 0, 0
		m.r.lastLeader.Store(msg.GetFrom())
	case raftpb.MsgVote, raftpb.MsgPreVote:
		if m.unsure > 0 {
			return
		}
	case raftpb.MsgAppResp:
		if msg.GetReject() && m.hasLost(msg) {
			return
		}
	default:
	}
	if m.failure != nil {
		return
	}
	if err := m.stepRaft(msg); err != nil {
		m.r.cfg.Log.Debug("step raft message", slog.String("type", msg.GetType().String()), slog.Any("error", err))
	}
}

// handleReady processes a raft Ready: it sends messages, queues disk writes and applies entries.
func (m *member) handleReady() error {
	rd := m.raw.Ready()
	m.noteRole(rd)
	if !raft.IsEmptySnap(rd.Snapshot) {
		m.last = rd.Snapshot.GetMetadata().GetIndex()
	}
	if n := len(rd.Entries); n > 0 {
		m.last = rd.Entries[n-1].GetIndex()
	}
	var others, agreed []*raftpb.Message
	for _, msg := range rd.Messages {
		switch msg.GetTo() {
		case raft.LocalAppendThread:
			m.writes.next = append(m.writes.next, msg)
		case raft.LocalApplyThread:
			agreed = append(agreed, msg)
		default:
			others = append(others, msg)
		}
	}
	m.send(others)
	for _, msg := range agreed {
		if err := m.apply(msg.GetEntries()); err != nil {
			return err
		}
		m.answer(msg.GetResponses())
	}
	m.noteReads(rd.ReadStates)
	m.notePublished()
	return m.maybeSnapshot()
}

// noteRole fails the proposals in flight and the pending reads when the term or the role has changed.
func (m *member) noteRole(rd raft.Ready) {
	st := m.raw.BasicStatus()
	leads := st.RaftState == raft.StateLeader
	if leads && m.isLeader && st.GetTerm() == m.term {
		return
	}
	if m.isLeader {
		m.dropPending()
		m.dropReads()
	}
	if leads {
		// The entries of this Ready end with the no-op of the new term.
		m.leadFrom = rd.Entries[len(rd.Entries)-1].GetIndex()
		m.head = nil
	}
	m.isLeader, m.term = leads, st.GetTerm()
}

// notePublished publishes the current leader. Writes are allowed once the term's no-op entry, and so
// everything before it, is applied.
func (m *member) notePublished() {
	st := m.raw.BasicStatus()
	if m.isLeader && m.head == nil && m.applied >= m.leadFrom {
		m.head = m.state
	}
	m.r.publishStatus(st.Lead, m.term, m.isLeader && m.head != nil)
}
