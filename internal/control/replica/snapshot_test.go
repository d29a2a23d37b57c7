package replica

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/raftstore"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// remove takes a member out through the leader, which may be itself, and waits for its end.
func (s *testSwarm) remove(n *testNode) {
	s.t.Helper()
	waitFor(s.t, n.id+" may go", func() bool {
		err := s.leader().RemoveMember(s.t.Context(), n.members.Load().self)
		return err == nil || n.ended(ErrRemoved)
	})
	waitFor(s.t, n.id+" is gone", func() bool { return n.ended(ErrRemoved) })
	s.nodes = slices.DeleteFunc(s.nodes, func(o *testNode) bool { return o == n })
}

// Managers are replaced one by one in a swarm whose log was trimmed behind its snapshot: a new
// one got the members of now with the state of then, applied the changes between the two once
// more, and no vote was left.
func TestManagersReplaced(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, s *testSwarm) {
		for round := range 6 {
			s.write(names(string(rune('a'+round)), 1+s.random.IntN(20))...)
			old := s.leader()
			s.add()
			s.remove(old)
			s.write("without " + old.id)
			s.add()
			if s.random.IntN(2) == 0 {
				s.remove(s.followers()[0])
			}
			s.checkMembers()
			s.snapshotOften()
		}
		for _, n := range s.nodes {
			s.mustHave(n, "a000", "without node1")
		}
	})
}

// A manager lost its disk or was given up; the swarm went on with another one alone, and then
// the lost one joined again, as the documentation prescribes.
func TestLostManagerJoinsAgain(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.write(names("c", 30)...)
		last, lost := s.followers()[0], []string{s.leader().id, s.followers()[1].id}
		s.mustHave(last, "c029")
		for _, n := range s.nodes {
			n.stop()
		}
		s.nodes = []*testNode{last}
		s.change = func(c *Config) { c.ForceNewCluster = true }
		last = s.restart(last)
		s.write("alone")
		s.change = nil
		for range lost {
			s.add()
		}
		s.write("together")
		last.stop()
		s.away = last
		s.write("without the first")
		for _, n := range s.nodes[1:] {
			s.mustHave(n, "c000", "alone", "together", "without the first")
		}
		s.checkMembers()
	})
}

// firstIndex is where a member's log begins.
func (n *testNode) firstIndex(t *testing.T) (first uint64) {
	t.Helper()
	var err error
	if callErr := n.call(t.Context(), func(m *member) { first, err = m.storage.FirstIndex() }); errors.Join(callErr, err) != nil {
		t.Fatal(errors.Join(callErr, err))
	}
	return first
}

// inOlderForm puts a snapshot in the place of a member's newest that is as older leaders sent
// it: with the voters of now.
func inOlderForm(t *testing.T, n *testNode, now *raftpb.ConfState) {
	t.Helper()
	log, loaded, err := raftstore.Load(n.dir, testLog(), testKey())
	if err != nil {
		t.Fatal(err)
	}
	loaded.Snapshot.Metadata.ConfState = now
	if err := errors.Join(log.SaveSnapshotFile(loaded.Snapshot), log.Close()); err != nil {
		t.Fatal(err)
	}
}

// A manager has a snapshot from an older leader, in which the members are newer than the state.
// It ended in a panic at each start.
func TestSnapshotOfOlderLeader(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, s *testSwarm) {
		s.write(names("c", 20)...)
		first := s.leader()
		waitFor(t, "the log is trimmed, so that a new member gets a snapshot", func() bool { return first.firstIndex(t) > 1 })
		s.configure(&api.RaftConfig{LogEntriesForSlowFollowers: 500}) // the changes that follow stay in the log
		second := s.add()
		s.remove(first)
		third := s.add()
		s.write("after")
		s.mustHave(third, "after")
		var now *raftpb.ConfState
		if err := second.call(t.Context(), func(m *member) { now = proto.CloneOf(m.conf) }); err != nil {
			t.Fatal(err)
		}
		for _, n := range []*testNode{second, third} {
			n.stop()
			inOlderForm(t, n, now)
			n = s.restart(n)
			s.write("again " + n.id)
			s.mustHave(n, "c000", "after", "again "+n.id)
		}
		waitFor(t, "both vote", func() bool { return len(s.leader().Voters()) == 2 })
		time.Sleep(time.Second)
	})
}

// What an older leader sends is made one moment by the receiver, whatever it holds.
func TestRepairConf(t *testing.T) {
	const self = 9
	snapshot := func(conf *raftpb.ConfState, members ...uint64) *raftpb.Snapshot {
		ros := newRoster(0)
		for _, id := range members {
			ros.members[id] = &api.RaftMember{RaftId: id}
		}
		data, err := proto.Marshal(&api.Snapshot{Membership: membershipOf(ros), Store: &api.StoreSnapshot{Nodes: []*api.Node{{Id: "n"}}}})
		if err != nil {
			t.Fatal(err)
		}
		return &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(7)), ConfState: conf}}
	}
	for name, tt := range map[string]struct {
		given    *raftpb.ConfState
		members  []uint64
		voters   []uint64
		learners []uint64
	}{
		"one moment": {
			&raftpb.ConfState{Voters: []uint64{2, 1}, Learners: []uint64{self}}, []uint64{1, 2, self}, []uint64{2, 1}, []uint64{self},
		},
		"joined since":       {&raftpb.ConfState{Voters: []uint64{1, 2}, Learners: []uint64{self}}, []uint64{1}, []uint64{1}, []uint64{self}},
		"replaced since":     {&raftpb.ConfState{Voters: []uint64{2}, Learners: []uint64{self}}, []uint64{1}, []uint64{1}, []uint64{self}},
		"votes since":        {&raftpb.ConfState{Voters: []uint64{2, self}}, []uint64{1}, []uint64{1}, []uint64{self}},
		"nothing of members": {&raftpb.ConfState{Voters: []uint64{2, self}}, nil, []uint64{2, self}, nil},
	} {
		s := snapshot(tt.given, tt.members...)
		if err := repairConf(s, self); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		conf := s.GetMetadata().GetConfState()
		if !slices.Equal(conf.GetVoters(), tt.voters) || !slices.Equal(conf.GetLearners(), tt.learners) || s.GetMetadata().GetIndex() != 7 {
			t.Errorf("%s: got %v", name, s.GetMetadata())
		}
	}
	if err := repairConf(&raftpb.Snapshot{Data: []byte("no snapshot")}, self); err == nil {
		t.Error("what cannot be decoded is accepted")
	}
}

// TestRotateBesideSnapshot: a snapshot that is being written may be sealed with the old key. So the old key is needed
// until there is another one.
func TestRotateBesideSnapshot(t *testing.T) {
	m := &member{log: new(raftstore.Log), last: 42, applied: 42, snap: snapshots{last: 30, busy: true, next: 42}}
	m.rotateTo(testKey())
	if m.snap.rotateAt <= 42 {
		t.Errorf("the old key goes with the snapshot at %d", m.snap.rotateAt)
	}
}

// A log whose entries are large is trimmed long before there are as many as a snapshot is due after: it is in memory.
func TestLargeLogIsTrimmed(t *testing.T) {
	slow.Skip(t)
	inBubble(t, 1, func(t *testing.T, s *testSwarm) {
		s.configure(&api.RaftConfig{SnapshotInterval: 1 << 40, LogEntriesForSlowFollowers: 1 << 40})
		s.write("large")
		const size = 1 << 20
		for range (logLeast+keptMost)/size + 10 {
			if _, err := s.leader().Update(t.Context(), func(tx *store.Tx) error {
				c := model.Clone(tx.Snapshot().Config("large"))
				c.Spec.Data = bytes.Repeat([]byte{byte(tx.Snapshot().Index())}, size)
				return tx.Update(c)
			}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		var held int
		if err := s.leader().call(t.Context(), func(m *member) {
			first, _ := m.storage.FirstIndex()
			entries, err := m.storage.Entries(first, m.applied+1, math.MaxUint64)
			if err != nil {
				t.Error(err)
			}
			for _, e := range entries {
				held += len(e.GetData())
			}
		}); err != nil {
			t.Fatal(err)
		}
		if held > logLeast+keptMost {
			t.Errorf("%d MB of the log are in memory", held>>20)
		}
		s.nodes[0].stop()
		s.restart(s.nodes[0])
		s.mustHave(s.leader(), "large")
		s.mustHave(s.add(), "large") // the snapshot that it needs is made for it
	})
}
