package replica

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestLeadersDie: when the process of a leader ends, the others do not wait for an election timeout.
func TestLeadersDie(t *testing.T) {
	slow.Skip(t)
	for _, members := range []int{3, 5} {
		inBubble(t, members, func(t *testing.T, s *testSwarm) {
			for round := range 20 {
				old := s.leader()
				for _, n := range s.nodes { // a member that has just started gives no vote
					waitFor(t, "all follow", func() bool { _, _, led := n.Leader(); return led })
				}
				time.Sleep(2 * time.Second)
				old.stop()
				start := time.Now()
				mustCreate(t, s.leader(), string(rune('a'+round)))
				if d := time.Since(start); d > 250*time.Millisecond {
					t.Errorf("round %d with %d members: the next write took %v", round, members, d)
				}
				s.restart(old)
			}
		})
	}
}

// TestOneMemberForgetsTheLeader: a member that wrongly considers the leader dead disturbs no other.
func TestOneMemberForgetsTheLeader(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		leader, wrong := s.leader(), s.followers()[0]
		term := leader.status.Load()
		if err := wrong.call(t.Context(), func(m *member) { m.forget(term.leader) }); err != nil {
			t.Fatal(err)
		}
		for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, err := leader.Update(ctx, func(*store.Tx) error { return nil })
			cancel()
			if err != nil {
				t.Fatalf("the leader cannot write: %v", err)
			}
		}
		if now := leader.status.Load(); now.term != term.term || !now.leading {
			t.Errorf("term %d became %d", term.term, now.term)
		}
		waitFor(t, "it follows again", func() bool { _, _, led := wrong.Leader(); return led })
	})
}

// TestLeaderIsGone: when the machine of a leader is gone, another member accepts writes soon, and few elections are
// needed.
func TestLeaderIsGone(t *testing.T) {
	slow.Skip(t)
	const rounds = 100
	for _, c := range []struct{ write, limit time.Duration }{
		{0, 1100 * time.Millisecond}, {20 * time.Millisecond, 1200 * time.Millisecond}, {500 * time.Millisecond, 5 * time.Second},
	} {
		inBubble(t, 3, func(t *testing.T, s *testSwarm) {
			s.slow(c.write)
			var took []time.Duration
			first := s.leader().status.Load().term
			for round := range rounds {
				for _, n := range s.nodes { // a member that has just started gives no vote
					waitFor(t, "all follow", func() bool { _, _, led := n.Leader(); return led })
				}
				time.Sleep(2*time.Second + time.Duration(round)*time.Millisecond)
				old := s.leader()
				s.cut(old)
				start := time.Now()
				mustCreate(t, s.leader(), fmt.Sprint(round))
				took = append(took, time.Since(start))
				s.heal()
			}
			slices.Sort(took)
			most, terms := took[rounds-4], s.leader().status.Load().term-first
			t.Logf("writes of %v: median %v, longest %v, %d elections", c.write, took[rounds/2], took[rounds-1], terms)
			if most > c.limit || terms > rounds*11/10 { // votes may split by chance
				t.Errorf("writes of %v: the slowest rounds took %v, with %d elections in all", c.write, took[rounds-4:], terms)
			}
		})
	}
}
