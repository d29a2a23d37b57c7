package replica

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/raftstore"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// tear leaves the trace of a write that a loss of power cut short.
func tear(t *testing.T, n *testNode) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.dir, "wal-v3-encrypted", "*.wal"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no log: %v", err)
	}
	path := files[len(files)-1]
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	end := (len(bytes.TrimRight(raw, "\x00")) + 7) / 8 * 8 // records are whole words
	torn := append(raw[:end], 200, 0, 0, 0, 0, 0, 0, 0, 'h', 'a', 'l', 'f')
	if err := os.WriteFile(path, torn, 0o600); err != nil {
		t.Fatal(err)
	}
}

// All managers lose power at once while something was being written.
func TestPowerCut(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		ids := names("c", 40)
		s.write(ids...)
		for _, n := range s.nodes {
			n.stop()
			tear(t, n)
		}
		for _, n := range s.nodes {
			s.restart(n)
		}
		s.write("after")
		for _, n := range s.nodes {
			s.mustHave(n, append(ids, "after")...)
		}
		if n := len(s.leader().Voters()); n != 3 {
			t.Errorf("%d managers vote", n)
		}
	})
}

// revive starts a member that ended as a node does, again and again and with other managers to
// ask, until it takes part.
func (s *testSwarm) revive(n *testNode) *testNode {
	s.t.Helper()
	for _, other := range s.others(n) {
		<-n.done
		join := other.addr
		if raftstore.Exists(n.dir) {
			join = ""
		}
		again := s.start(n.id, n.dir, n.addr, join)
		for i := range s.nodes {
			if s.nodes[i] == n {
				s.nodes[i] = again
			}
		}
		n = again
		waitFor(s.t, n.id+" takes part or not", func() bool { return isReady(n) || n.hasEnded() })
		if isReady(n) && !n.hasEnded() {
			return n
		}
	}
	return n
}

func (s *testSwarm) others(n *testNode) []*testNode {
	var out []*testNode
	for _, o := range s.nodes {
		if o != n {
			out = append(out, o)
		}
	}
	return out
}

// One manager is put back to an older copy of its disk and started, and then the leader dies.
// Nothing that was acknowledged is lost, and all come back.
func TestRolledBack(t *testing.T) {
	slow.Skip(t)
	for _, tt := range []struct {
		name string
		// behind says that the third manager has not got what the other two had acknowledged.
		behind bool
		// after is how long the leader lives on.
		after time.Duration
	}{
		{"leader dies at once", false, 0},
		{"leader dies while it comes back", false, 1100 * time.Millisecond},
		{"leader dies later", false, 20 * time.Second},
		{"the third is behind", true, 900 * time.Millisecond},
		{"the third is behind, and catches up", true, 20 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, s *testSwarm) {
				before, later := names("a", 10), names("b", 30)
				s.write(before...)
				leader, back, third := s.leader(), s.followers()[0], s.followers()[1]
				s.mustHave(back, before...)
				back.stop()
				copied := filepath.Join(s.base, "older")
				if err := os.CopyFS(copied, os.DirFS(back.dir)); err != nil {
					t.Fatal(err)
				}
				back = s.restart(back)
				if tt.behind {
					s.cut(third)
				}
				s.write(later...)
				s.mustHave(back, later...)
				old := back.members.Load().self
				back.stop()
				if err := errors.Join(os.RemoveAll(back.dir), os.Rename(copied, back.dir)); err != nil {
					t.Fatal(err)
				}
				s.heal()
				back = s.restart(back)
				time.Sleep(tt.after)
				leader.stop()
				time.Sleep(10 * time.Second)
				s.restart(leader)
				all := append(before, later...)
				for end := time.Now().Add(testTimeout); time.Now().Before(end); time.Sleep(time.Second) {
					if back.hasEnded() {
						back = s.revive(back)
					}
				}
				s.write("after")
				for _, n := range s.nodes {
					s.mustHave(n, append(all, "after")...)
				}
				if n := len(s.leader().Voters()); n != 3 {
					t.Errorf("%d managers vote", n)
				}
				if now := back.members.Load().self; tt.after > 10*time.Second && now == old {
					t.Errorf("it is member %x still", now)
				}
			})
		})
	}
}

// The log of one manager was damaged, beside the file that says how far it went.
func TestDamagedLog(t *testing.T) {
	for name, damage := range map[string]func(*testing.T, string){
		"cut": func(t *testing.T, path string) {
			if err := os.Truncate(path, 2000); err != nil {
				t.Fatal(err)
			}
		},
		"one byte": func(t *testing.T, path string) {
			raw, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			raw[2000] ^= 1
			if err := os.WriteFile(path, raw, 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"gone": func(t *testing.T, path string) {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, s *testSwarm) {
				s.configure(nil) // no snapshots: all is in one file
				ids := names("c", 50)
				s.write(ids...)
				n := s.followers()[0]
				s.mustHave(n, ids...)
				n.stop()
				files, err := filepath.Glob(filepath.Join(n.dir, "wal-v3-encrypted", "*.wal"))
				if err != nil || len(files) != 1 {
					t.Fatalf("files of the log: %v, %v", files, err)
				}
				damage(t, files[0])
				n = s.restart(n)
				waitFor(t, "it gives up its seat", func() bool { return n.ended(ErrLost) })
				if w, err := LoadVoteState(n.dir); err != nil || !w.Lost || raftstore.Exists(n.dir) {
					t.Errorf("its word is %+v, %v", w, err)
				}
				n = s.revive(n)
				s.write("after")
				s.mustHave(n, append(ids, "after")...)
				waitFor(t, "it votes", func() bool { return len(s.leader().Voters()) == 3 })
			})
		})
	}
}

// The only manager goes on with what is left of its log; without any it does not begin a new
// swarm.
func TestDamagedLogAlone(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, s *testSwarm) {
		s.configure(nil)
		s.write(names("c", 50)...)
		time.Sleep(2 * voteStateAfter)
		n := s.nodes[0]
		n.stop()
		files, err := filepath.Glob(filepath.Join(n.dir, "wal-v3-encrypted", "*.wal"))
		if err != nil || len(files) != 1 {
			t.Fatalf("files of the log: %v, %v", files, err)
		}
		if err := os.Truncate(files[0], 12_000); err != nil {
			t.Fatal(err)
		}
		n = s.restart(n)
		s.write("after")
		s.mustHave(n, "c000", "after")
		n.stop()
		if err := os.Remove(files[0]); err != nil {
			t.Fatal(err)
		}
		n = s.restart(n)
		<-n.done
		if n.err == nil || !strings.Contains(n.err.Error(), "are gone") {
			t.Errorf("without a log: %v", n.err)
		}
	})
}

// A leader whose disk fails has another one elected at once, and can be started again in the
// same process.
func TestLeaderCannotWrite(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.write("before")
		old := s.leader()
		if err := old.call(t.Context(), func(m *member) { _ = m.log.Close() }); err != nil {
			t.Fatal(err)
		}
		if _, err := old.Update(t.Context(),
			func(tx *store.Tx) error { return createConfig(tx, "refused", "") }); model.KindOf(err) != model.Unavailable {
			t.Errorf("a write that the disk refused: %v", err)
		}
		start := time.Now()
		<-old.done
		if old.err == nil {
			t.Error("the member that cannot write goes on")
		}
		s.write("after")
		if d := time.Since(start); d > electionTick*100*time.Millisecond {
			t.Errorf("another one led after %v, no sooner than without a word", d)
		}
		s.mustHave(s.restart(old), "before", "after")
	})
}

// What raft panics with is an error of the member, with a way out.
func TestRaftFault(t *testing.T) {
	for _, fault := range []any{raftError("tocommit(5) is out of range"), errors.New("removed all voters")} {
		err := func() (err error) {
			defer recoverRaft(&err)
			panic(fault)
		}()
		if err == nil || !strings.Contains(err.Error(), fmt.Sprint(fault)) || !strings.Contains(err.Error(), "join again") {
			t.Errorf("got %v", err)
		}
	}
}

// A member that was started again leaves a leader the time to say what it lacks before it votes.
func TestNoVoteAtOnce(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		n, candidate := s.followers()[0], s.leader().members.Load().self
		for _, o := range s.nodes {
			o.stop()
		}
		n = s.restart(n)
		waitFor(t, "it runs", func() bool { return isReady(n) })
		votes := func() (voted bool) {
			if err := n.call(t.Context(), func(m *member) {
				next := m.raw.BasicStatus().GetTerm() + 1
				m.step(&raftpb.Message{
					Type: raftpb.MsgVote.Enum(), From: new(candidate), To: new(m.id), Term: new(next), LogTerm: new(next), Index: new(m.last + 1),
				})
				voted = m.raw.BasicStatus().GetVote() == candidate && m.raw.BasicStatus().GetTerm() == next
			}); err != nil {
				t.Fatal(err)
			}
			return voted
		}
		if votes() {
			t.Error("it votes at once")
		}
		time.Sleep(electionTick * 100 * time.Millisecond)
		if !votes() {
			t.Error("it does not vote later")
		}
	})
}

// A manager that had set its log aside is the one to go on with: what it has is there again.
func TestForceNewClusterOfLostManager(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		ids := names("c", 30)
		s.write(ids...)
		n := s.followers()[0]
		s.mustHave(n, ids...)
		for _, o := range s.nodes {
			o.stop()
		}
		w, err := LoadVoteState(n.dir)
		if err != nil {
			t.Fatal(err)
		}
		w.Agreed += 100
		if err := w.save(n.dir); err != nil {
			t.Fatal(err)
		}
		n = s.restart(n)
		waitFor(t, "it gives up its seat", func() bool { return n.ended(ErrLost) })
		s.nodes = []*testNode{n}
		s.change = func(c *Config) { c.ForceNewCluster = true }
		n = s.restart(n)
		s.write("alone")
		s.change = nil
		n.stop()
		n = s.restart(n)
		s.write("again")
		s.mustHave(n, append(ids, "alone", "again")...)
	})
}

// The small files beside the log are of use, and nothing depends on them.
func TestDamagedFilesBesideTheLog(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, s *testSwarm) {
		s.write("before")
		n := s.followers()[0]
		n.stop()
		for _, name := range []string{joinedFile, voteStateFile} {
			if err := os.WriteFile(filepath.Join(n.dir, name), []byte("damaged"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		n = s.restart(n)
		s.write("after")
		s.mustHave(n, "before", "after")
		time.Sleep(2 * voteStateAfter)
		if w, err := LoadVoteState(n.dir); err != nil || w.RaftID != n.members.Load().self {
			t.Errorf("its word is %+v, %v", w, err)
		}
	})
}
