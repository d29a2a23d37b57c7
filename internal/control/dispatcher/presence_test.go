package dispatcher

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

func (r *rig) leave(node, session string, containersStop bool) (time.Duration, error) {
	resp, err := r.d.Presence().Leave(r.as(node), &skepv1.LeaveRequest{SessionId: session, ContainersStop: containersStop})
	return resp.GetPatience().AsDuration(), err
}

// wantNode checks a node's status.
func (r *rig) wantNode(id string, state api.NodeStatus_State, message string) {
	r.Helper()
	if s := r.nodeStatus(id); s.GetState() != state || s.GetMessage() != message {
		r.Errorf("node %s is %v %q, want %v %q", id, s.GetState(), s.GetMessage(), state, message)
	}
}

func TestDaemonThatRestartsIsWaitedFor(t *testing.T) {
	inTerm(t, func(r *rig) {
		c, id := r.register("n1")
		gracePeriod, err := r.leave("n1", id, false)
		if err != nil || gracePeriod != restartGracePeriod {
			t.Fatalf("left with grace period %v, %v", gracePeriod, err)
		}
		r.wantNode("n1", api.NodeStatus_DISCONNECTED, restartMessage)
		c.ended(codes.Aborted, "node must disconnect")
		time.Sleep(30 * time.Second)
		r.wantNode("n1", api.NodeStatus_DISCONNECTED, restartMessage)
		_, id = r.register("n1")
		r.wantNode("n1", api.NodeStatus_READY, "")

		// It counts as lost when it is not back in time.
		if _, err := r.leave("n1", id, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(restartGracePeriod + time.Second)
		r.wantNode("n1", api.NodeStatus_DOWN, overdueMessage)
	})
}

func TestDaemonThatStopsItsContainersIsNotWaitedFor(t *testing.T) {
	inTerm(t, func(r *rig) {
		_, id := r.register("n1")
		if gracePeriod, err := r.leave("n1", id, true); err != nil || gracePeriod != 0 {
			t.Errorf("left with grace period %v, %v", gracePeriod, err)
		}
		r.wantNode("n1", api.NodeStatus_DOWN, stoppedMessage)
		_, err := r.leave("n1", id, true)
		wantStatus(t, err, codes.NotFound, "node not registered")
	})
}

// A new leader knows only that a daemon is restarting, so it restarts the grace period.
func TestNewLeaderWaitsForDaemonsThatRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.lead()
		_, id := r.register("n1")
		if _, err := r.leave("n1", id, false); err != nil {
			t.Fatal(err)
		}
		time.Sleep(30 * time.Second)
		r.stop()
		r.lead()
		defer func() { r.stop() }()
		time.Sleep(30 * time.Second)
		r.wantNode("n1", api.NodeStatus_DISCONNECTED, restartMessage)
		time.Sleep(restartGracePeriod)
		r.wantNode("n1", api.NodeStatus_DOWN, overdueMessage)
	})
}

// crowd registers n0 to n(count-1) at different times of a heartbeat, and keeps those up that
// alive wants.
func (r *rig) crowd(count int, alive func(int) bool) {
	ids := make([]string, count)
	for i := range ids {
		name := fmt.Sprint("c", i)
		r.update(func(tx *store.Tx) error { return tx.Create(aNode(name)) })
		_, ids[i] = r.register(name)
		time.Sleep(skepPeriod / time.Duration(count))
	}
	go func() {
		for r.Context().Err() == nil {
			for i, id := range ids {
				if alive(i) {
					if _, err := r.heartbeat(fmt.Sprint("c", i), id); err != nil {
						_, ids[i] = r.register(fmt.Sprint("c", i))
					}
				}
			}
			select {
			case <-time.After(skepPeriod / 2):
			case <-r.Context().Done():
			}
		}
	}()
}

func TestMostNodesFallSilentTogether(t *testing.T) {
	const failure = failureMessage
	tests := []struct {
		name          string
		count, silent int
		want          string
	}{
		{"three of five", 5, 3, orch.HeldMessage},
		{"three of six", 6, 3, failure},
		{"two of two", 2, 2, failure},
		{"one of five", 5, 1, failure},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inTerm(t, func(r *rig) {
				r.crowd(tt.count, func(i int) bool { return i >= tt.silent })
				time.Sleep(10 * time.Second)
				for i := range tt.count {
					if i < tt.silent {
						r.wantNode(fmt.Sprint("c", i), api.NodeStatus_DOWN, tt.want)
					} else {
						r.wantNode(fmt.Sprint("c", i), api.NodeStatus_READY, "")
					}
				}
			})
		})
	}
}

func TestNodeThatStaysAwayAlone(t *testing.T) {
	inTerm(t, func(r *rig) {
		back := time.Now().Add(10 * time.Minute)
		r.crowd(5, func(i int) bool { return i > 2 || i > 0 && time.Now().After(back) })
		time.Sleep(9 * time.Minute)
		r.wantNode("c0", api.NodeStatus_DOWN, orch.HeldMessage)
		time.Sleep(90 * time.Second)
		r.wantNode("c1", api.NodeStatus_READY, "")
		r.wantNode("c0", api.NodeStatus_DOWN, orch.HeldMessage)
		time.Sleep(aloneFor)
		r.wantNode("c0", api.NodeStatus_DOWN, failureMessage)
	})
}

func TestRemovedNodeIsNotMissed(t *testing.T) {
	inTerm(t, func(r *rig) {
		_, id := r.register("n1")
		if _, err := r.leave("n1", id, false); err != nil {
			t.Fatal(err)
		}
		r.update(func(tx *store.Tx) error { return tx.Remove(model.Nodes, "n1") })
		synctest.Wait()
		r.d.mu.Lock()
		defer r.d.mu.Unlock()
		if n := len(r.d.term.away); n != 0 {
			t.Errorf("%d nodes are still waited for", n)
		}
	})
}

// TestFormerLeaderGetsTheOrdinaryGrace: the tasks on a dead leader's machine must not get requests for 15 s.
func TestFormerLeaderGetsTheOrdinaryGrace(t *testing.T) {
	for reachability, want := range map[api.RaftMemberStatus_Reachability]api.NodeStatus_State{
		api.RaftMemberStatus_UNREACHABLE: api.NodeStatus_DOWN, api.RaftMemberStatus_REACHABLE: api.NodeStatus_UNKNOWN,
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t)
			r.d.cfg.FormerLeader = func() string { return "n1" }
			r.lead()
			r.register("n1")
			r.register("n2")
			r.stop()
			r.setMembers(&api.RaftMember{NodeId: "n1", Status: &api.RaftMemberStatus{Reachability: reachability}})
			r.lead()
			defer r.stop()
			time.Sleep(graceFactor*skepPeriod + time.Second/2)
			if former, other := r.nodeStatus("n1").GetState(), r.nodeStatus("n2").GetState(); former != want || other != api.NodeStatus_UNKNOWN {
				t.Errorf("the %s former leader is %s, and another node %s", reachability, former, other)
			}
		})
	}
}

// TestManagersThatWereGivenUpAreNotHeld is a swarm after --force-new-cluster, whose workers are slow to return.
func TestManagersThatWereGivenUpAreNotHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m2, m3 := aNode("m2"), aNode("m3")
		m2.Role, m3.Role = api.NodeRole_MANAGER, api.NodeRole_MANAGER
		r := newRig(t, m2, m3)
		r.lead()
		for _, id := range []string{"m2", "m3", "n1", "n2"} {
			r.register(id)
		}
		r.stop()
		r.lead()
		defer r.stop()
		time.Sleep(unknownGrace + 2*time.Second)
		r.wantNode("m2", api.NodeStatus_DOWN, unfoundMessage)
		r.wantNode("m3", api.NodeStatus_DOWN, unfoundMessage)
	})
}
