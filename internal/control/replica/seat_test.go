package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// backAgain revives a member until it votes again, and checks that it has what there was.
func (s *testSwarm) backAgain(n *testNode, ids ...string) *testNode {
	s.t.Helper()
	waitFor(s.t, n.id+" is back", func() bool {
		if n.hasEnded() {
			if errors.Is(n.err, ErrRemoved) { // a node deletes what it has then
				if err := os.RemoveAll(n.dir); err != nil {
					s.t.Fatal(err)
				}
			}
			n = s.revive(n)
		}
		return isReady(n) && n.Votes()
	})
	after := fmt.Sprintf("after-%x", n.members.Load().self)
	s.write(after)
	s.mustHave(n, append(ids, after)...)
	return n
}

// lose takes the files of a stopped member's log.
func lose(t *testing.T, n *testNode) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(n.dir, "wal-v3-encrypted")); err != nil {
		t.Fatal(err)
	}
}

// A manager that gives up its seat can end at each of the steps, and goes on from there.
func TestGiveUpCutShort(t *testing.T) {
	steps := []struct {
		name string
		do   func(*testing.T, *testSwarm, *testNode, VoteState)
	}{
		{"it is noted", func(t *testing.T, _ *testSwarm, n *testNode, w VoteState) {
			w.Lost = true
			if err := w.save(n.dir); err != nil {
				t.Fatal(err)
			}
		}},
		{"the log is aside", func(t *testing.T, _ *testSwarm, n *testNode, _ VoteState) {
			if err := raftstore.SetAside(n.dir); err != nil {
				t.Fatal(err)
			}
		}},
		{"the others removed it", func(t *testing.T, s *testSwarm, _ *testNode, w VoteState) {
			if err := s.leader().RemoveMember(t.Context(), w.RaftID); err != nil {
				t.Fatal(err)
			}
		}},
		{"the word is forgotten", func(t *testing.T, _ *testSwarm, n *testNode, _ VoteState) {
			if err := removeVoteState(n.dir); err != nil {
				t.Fatal(err)
			}
		}},
		{"it joined", func(t *testing.T, s *testSwarm, n *testNode, _ VoteState) {
			if _, err := s.leader().AddMember(t.Context(), n.id, n.addr); err != nil {
				t.Fatal(err)
			}
		}},
	}
	for last, step := range steps {
		t.Run(step.name, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, s *testSwarm) {
				ids := names("c", 20)
				s.write(ids...)
				n := s.followers()[0]
				s.mustHave(n, ids...)
				n.stop()
				w, err := LoadVoteState(n.dir)
				if err != nil {
					t.Fatal(err)
				}
				for _, step := range steps[:last+1] {
					step.do(t, s, n, w)
				}
				n = s.backAgain(n, ids...)
				if now := n.members.Load().self; now == w.RaftID {
					t.Errorf("it is member %x still", now)
				}
			})
		})
	}
}

// A machine is put back to the same old copy of its disk twice.
func TestRolledBackTwice(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		ids := names("a", 10)
		s.write(ids...)
		n := s.followers()[0]
		s.mustHave(n, ids...)
		n.stop()
		copied := filepath.Join(s.base, "older")
		if err := os.CopyFS(copied, os.DirFS(n.dir)); err != nil {
			t.Fatal(err)
		}
		n = s.restart(n)
		for _, prefix := range []string{"b", "c"} {
			more := names(prefix, 20)
			s.write(more...)
			ids = append(ids, more...)
			s.mustHave(n, ids...)
			n.stop()
			if err := errors.Join(os.RemoveAll(n.dir), os.CopyFS(n.dir, os.DirFS(copied))); err != nil {
				t.Fatal(err)
			}
			n = s.restart(n)
			time.Sleep(20 * time.Second)
			n = s.backAgain(n, ids...)
		}
	})
}

// Two of five managers lose their logs at once, snapshots left behind: both come back. Of three it
// is too many: those two wait, and the third goes on alone when it is told to.
func TestTwoLostAtOnce(t *testing.T) {
	for name, count := range map[string]int{"of five": 5, "of three": 3} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, count, func(t *testing.T, s *testSwarm) {
				ids := names("c", 20)
				s.write(ids...)
				lost := s.followers()[:2]
				for _, n := range s.nodes {
					s.mustHave(n, ids...)
				}
				for _, n := range lost {
					n.stop()
					lose(t, n)
				}
				for i, n := range lost {
					n = s.restart(n)
					lost[i] = n
					waitFor(t, "it gives up its seat", func() bool { return n.ended(ErrLost) })
				}
				if count == 3 {
					var left *testNode
					for _, n := range s.nodes {
						if n != lost[0] && n != lost[1] {
							left = n
						}
					}
					again := s.start(lost[0].id, lost[0].dir, lost[0].addr, left.addr)
					<-again.done
					if !errors.Is(again.err, ErrLost) || isReady(again) {
						t.Errorf("without a majority: %v", again.err)
					}
					left.stop()
					s.nodes = []*testNode{left}
					s.change = func(c *Config) { c.ForceNewCluster = true }
					s.restart(left)
					s.write("alone")
					s.change = nil
					s.nodes = append(s.nodes, lost...)
				}
				for _, n := range lost {
					n = s.backAgain(n, ids...)
					n.stop()
					s.mustHave(s.restart(n), ids...) // like any other start
				}
				waitFor(t, "all vote", func() bool { return len(s.leader().Voters()) == count })
			})
		})
	}
}

// What a node acknowledged as another member says nothing about the log that it has: a program of
// before leaves that file where it is.
func TestVoteStateOfAnotherMember(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.write("before")
		for _, n := range s.nodes {
			n.stop()
		}
		for i, n := range s.nodes {
			if err := (VoteState{RaftID: 1, Term: 1 << 20, Vote: 1, Agreed: 1 << 20}).save(n.dir); err != nil {
				t.Fatal(err)
			}
			s.nodes[i] = s.restart(n)
		}
		s.write("after")
		for _, n := range s.nodes {
			s.mustHave(n, "before", "after")
		}
	})
}
