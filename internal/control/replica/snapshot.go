package replica

import (
	"bytes"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/store"
)

// snapshots tracks the progress of snapshots and key rotation.
type snapshots struct {
	last   uint64         // index of the newest one
	busy   bool           // one is being written
	next   uint64         // index of that one
	wait   sync.WaitGroup // for the goroutine that writes it
	failed time.Time      // when one last failed
	wanted bool           // requested because the newest one lacks a member
	size   int            // of the newest one's data
	logged int            // bytes of the entries kept since the newest one was begun
	// rotating is set while the log moves to the pending key; done once a snapshot at or
	// after rotateAt exists.
	rotating bool
	rotateAt uint64
}

const snapshotRetry = 10 * time.Second

// The log is also held in memory, and replayed at startup. So a snapshot is also due when the entries since
// the last one reach half its size, and at least logLeast bytes. At most keptMost bytes of earlier entries
// are retained, so that a briefly disconnected member can catch up without a snapshot.
const (
	logLeast = 64 << 20
	keptMost = 32 << 20
)

// maybeSnapshot begins a snapshot when one is due. It is written in another goroutine.
func (m *member) maybeSnapshot() error {
	cfg := m.state.Cluster().GetSpec().GetRaft()
	interval := cfg.GetSnapshotInterval()
	if m.state.Cluster() == nil {
		interval = defaultSnapshotInterval
	}
	due := interval > 0 && (m.applied-m.snap.last >= interval || m.snap.logged >= max(logLeast, m.snap.size/2) && m.applied > m.snap.last)
	due = due || m.snap.rotating && m.applied >= m.snap.rotateAt && m.applied > m.snap.last
	due = due || m.snap.wanted && m.applied > m.snap.last
	if !due || m.snap.busy || time.Since(m.snap.failed) < snapshotRetry {
		return nil
	}
	term, err := m.storage.Term(m.applied)
	if err != nil {
		return fmt.Errorf("take snapshot at %d: %w", m.applied, err)
	}
	meta := &raftpb.SnapshotMetadata{ConfState: proto.CloneOf(m.conf), Index: new(m.applied), Term: new(term)}
	m.snap.busy, m.snap.next, m.snap.wanted, m.snap.logged = true, m.applied, false, 0
	state, ros := m.state, m.ros
	m.snap.wait.Go(func() { m.r.writeSnapshot(m.log, meta, state, ros) })
	return nil
}

func (r *Replica) writeSnapshot(log durable, meta *raftpb.SnapshotMetadata, state *store.Snapshot, ros *roster) {
	start := time.Now()
	data, err := encodeState(state, ros)
	var broken error // a fatal error: the log accepts no further writes
	if err == nil {
		broken = log.MarkSnapshot(meta)
	}
	if err == nil && broken == nil {
		err = log.SaveSnapshotFile(&raftpb.Snapshot{Data: data, Metadata: meta})
	}
	r.metrics.snapshot.Observe(time.Since(start).Seconds())
	select {
	case r.calls <- func(m *member) {
		m.failure = broken
		if broken == nil {
			m.snapshotWritten(meta, data, err)
		}
	}:
	case <-r.stopping:
	}
}

// snapshotWritten drops what the snapshot made superfluous.
func (m *member) snapshotWritten(meta *raftpb.SnapshotMetadata, data []byte, err error) {
	m.snap.busy = false
	if err != nil {
		m.snap.failed = time.Now()
		m.r.cfg.Log.Error("take snapshot", slog.Any("error", err))
		return
	}
	if meta.GetIndex() <= m.snap.last {
		return // one received from the leader is newer
	}
	m.snap.last, m.snap.size = meta.GetIndex(), len(data)
	if _, err := m.storage.CreateSnapshot(meta.GetIndex(), meta.GetConfState(), forOthers(meta, data)); err != nil {
		m.failure = fmt.Errorf("take snapshot: %w", err)
		return
	}
	m.failure = m.afterSnapshot()
}

// forOthers returns the snapshot's data if other members may need it, and otherwise nil. A member that joins
// later is not listed in the snapshot and gets a newer one.
func forOthers(meta *raftpb.SnapshotMetadata, data []byte) []byte {
	if len(confIDs(meta.GetConfState())) == 1 {
		return nil
	}
	return data
}

// afterSnapshot compacts the log in memory, ends a rotation of the key and purges files.
func (m *member) afterSnapshot() error {
	kept, keepOld := uint64(defaultEntriesKept), uint64(0)
	if c := m.state.Cluster(); c != nil {
		kept = c.GetSpec().GetRaft().GetLogEntriesForSlowFollowers()
		keepOld = c.GetSpec().GetRaft().GetKeepOldSnapshots()
	}
	first, err := m.storage.FirstIndex()
	if err != nil {
		return fmt.Errorf("compact raft log: %w", err)
	}
	kept, err = m.keep(kept, first)
	if err != nil {
		return fmt.Errorf("compact raft log: %w", err)
	}
	if m.snap.last > kept && m.snap.last-kept >= first {
		if err := m.storage.Compact(m.snap.last - kept); err != nil {
			return fmt.Errorf("compact raft log: %w", err)
		}
	}
	if m.snap.rotating && m.snap.last >= m.snap.rotateAt {
		if err := m.r.cfg.Keys.FinishRotation(); err != nil {
			return fmt.Errorf("rotate raft log key: %w", err)
		}
		m.snap.rotating = false
		keepOld = 0 // older snapshots are encrypted with the old key
		if err := m.log.DropBroken(); err != nil {
			return err
		}
		m.r.cfg.Log.Info("raft log key rotated", slog.Uint64("index", m.snap.last))
	}
	return m.log.Purge(keepOld)
}

// keep returns how many entries before the snapshot to retain in memory: no more than most, none before
// first, and at most keptMost bytes.
func (m *member) keep(most, first uint64) (uint64, error) {
	bytes := 0
	for n := range most {
		at := m.snap.last - n
		if at < first {
			return n, nil
		}
		entries, err := m.storage.Entries(at, at+1, math.MaxUint64)
		if err != nil {
			return 0, err
		}
		bytes += len(entries[0].GetData())
		if bytes > keptMost {
			return n, nil
		}
	}
	return most, nil
}

// beginRotation makes the log write with the pending key from now on.
func (m *member) beginRotation() error {
	pending, err := m.r.cfg.Keys.BeginRotation()
	if err != nil {
		return fmt.Errorf("rotate raft log key: %w", err)
	}
	if pending == nil || m.snap.rotating {
		return nil
	}
	m.rotateTo(pending)
	return m.maybeSnapshot()
}

func (m *member) rotateTo(pending []byte) {
	m.log.SetKey(bytes.Clone(pending))
	m.snap.rotating = true
	m.snap.rotateAt = max(m.last, m.snap.last+1)
	if m.snap.busy { // it may be encrypted with the old key
		m.snap.rotateAt = max(m.snap.rotateAt, m.snap.next+1)
	}
}

// restore replaces the state by that of a snapshot.
func (m *member) restore(s *raftpb.Snapshot) error {
	index := s.GetMetadata().GetIndex()
	state, membership, err := decodeState(s.GetData(), index, m.r.cfg.Level)
	if err != nil {
		return err
	}
	m.state, m.applied, m.snap.last, m.snap.size = state, index, index, len(s.GetData())
	m.last = max(m.last, index)
	m.conf = s.GetMetadata().GetConfState()
	m.setRoster(rosterOf(m.id, membership))
	if m.ros.removed[m.id] {
		m.leave()
	}
	m.r.feed.publish(state, nil, true)
	return nil
}

func encodeState(state *store.Snapshot, ros *roster) ([]byte, error) {
	data, err := proto.Marshal(&api.Snapshot{Version: api.Snapshot_V0, Membership: membershipOf(ros), Store: store.Encode(state)})
	if err != nil {
		return nil, fmt.Errorf("encode snapshot: %w", err)
	}
	return data, nil
}

func membershipOf(ros *roster) *api.ClusterSnapshot {
	membership := &api.ClusterSnapshot{Removed: ros.removedIDs()}
	for _, id := range ros.ids() {
		membership.Members = append(membership.Members, ros.members[id])
	}
	return membership
}

func decodeState(data []byte, index uint64, known feature.Level) (*store.Snapshot, *api.ClusterSnapshot, error) {
	var s api.Snapshot
	if err := proto.Unmarshal(data, &s); err != nil {
		return nil, nil, fmt.Errorf("decode snapshot: %w", err)
	}
	if err := store.CheckState(&s, known); err != nil {
		return nil, nil, err
	}
	return store.Decode(s.GetStore(), index), s.GetMembership(), nil
}
