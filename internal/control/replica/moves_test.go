package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// move starts stopped nodes at new addresses. All nodes then know who answers where.
func (s *testSwarm) move(round int, nodes ...*testNode) {
	for _, n := range nodes {
		n.stop()
	}
	for _, n := range nodes {
		n.addr = fmt.Sprintf("10.9.%d.%d:2377", round, 1+slices.Index(s.nodes, n))
		s.restart(n)
	}
}

// identifying restarts the nodes with the means to tell who answers at an address.
func (s *testSwarm) identifying() {
	s.change = func(cfg *Config) {
		cfg.Identify = func(_ context.Context, addr string) (string, error) {
			var round, i int
			if _, err := fmt.Sscanf(addr, "10.9.%d.%d:2377", &round, &i); err != nil {
				return "", errors.New("no answer")
			}
			return s.ids[i-1], nil
		}
	}
	for _, n := range slices.Clone(s.nodes) {
		s.ids = append(s.ids, n.id)
		n.stop()
		s.restart(n)
	}
	s.write("before")
}

// wantRecorded waits until every node's log has every address.
func (s *testSwarm) wantRecorded() {
	s.t.Helper()
	waitFor(s.t, "the addresses are in all logs", func() bool {
		all := true
		for _, n := range s.nodes {
			if !isReady(n) {
				return false
			}
			_ = n.call(context.Background(), func(m *member) {
				for _, other := range s.nodes {
					all = all && m.ros.byNode(other.id).GetAddr() == other.addr
				}
			})
		}
		return all
	})
}

func TestMembersMove(t *testing.T) {
	for name, c := range map[string]struct {
		size int
		who  func(*testSwarm) []*testNode
	}{
		"a follower":   {3, func(s *testSwarm) []*testNode { return s.followers()[:1] }},
		"the leader":   {3, func(s *testSwarm) []*testNode { return []*testNode{s.leader()} }},
		"the majority": {3, func(s *testSwarm) []*testNode { return []*testNode{s.leader(), s.followers()[0]} }},
		"the only one": {1, func(s *testSwarm) []*testNode { return slices.Clone(s.nodes) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, c.size, func(_ *testing.T, s *testSwarm) {
				s.identifying()
				for round := range 2 {
					s.move(round, c.who(s)...)
					s.wantRecorded()
					s.write(fmt.Sprint("after", round))
				}
			})
		})
	}
}

// TestAllMembersMove: one address, given to each other member, is enough.
func TestAllMembersMove(t *testing.T) {
	inBubble(t, 5, func(t *testing.T, s *testSwarm) {
		s.identifying()
		s.move(1, slices.Clone(s.nodes)...)
		time.Sleep(5 * time.Second)
		for _, n := range s.nodes[1:] {
			if err := n.Locate(t.Context(), s.nodes[0].addr); err != nil {
				t.Fatal(err)
			}
		}
		s.wantRecorded()
		s.write("after")
	})
}

// Both happen periodically, so a search could otherwise hide every announcement.
func TestSearchDoesNotHideAnnouncedAddress(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.identifying()
		s.move(1, slices.Clone(s.nodes)...)
		time.Sleep(5 * time.Second)
		n, other := s.nodes[0], s.nodes[1]
		id := n.members.Load().byNode(other.id).GetRaftId()
		n.peers.verify(id, "")
		n.peers.verify(id, other.addr)
		time.Sleep(time.Second)
		if got := n.members.Load().members[id].GetAddr(); got != other.addr {
			t.Errorf("the member is at %s, want %s", got, other.addr)
		}
	})
}

// TestDistance has the leader's link stall for two seconds, as distant ones do.
func TestDistance(t *testing.T) {
	for distance, elects := range map[string]bool{"0": true, "300ms": false} {
		t.Run(distance, func(t *testing.T) {
			inBubble(t, 3, func(t *testing.T, s *testSwarm) {
				leader := s.leader()
				_, err := leader.Update(t.Context(), func(tx *store.Tx) error {
					cluster := model.Clone(tx.Snapshot().Cluster())
					cluster.Spec.Annotations.Labels = map[string]string{nodespec.DistanceLabel: distance}
					return tx.Update(cluster)
				})
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
				term := leader.status.Load().term
				s.cut(leader)
				time.Sleep(2 * time.Second)
				s.heal()
				time.Sleep(10 * time.Second)
				if now := s.leader().status.Load().term; (now != term) != elects {
					t.Errorf("term %d became %d", term, now)
				}
			})
		})
	}
}

func TestLeaderMeasuresRoundTrips(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, s *testSwarm) {
		s.net.SetDelay(40*time.Millisecond, 45*time.Millisecond)
		time.Sleep(20 * time.Second)
		if got := s.leader().RoundTrip(); got < 80*time.Millisecond || got > 100*time.Millisecond {
			t.Errorf("the leader measures %s", got)
		}
	})
}
