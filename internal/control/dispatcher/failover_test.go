package dispatcher

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Read fails while the rig's leader has no quorum.
func (p pausing) Read(ctx context.Context) (*store.Snapshot, error) {
	if p.r.deposed.Load() {
		return nil, model.ErrUnconfirmed
	}
	return p.State.Read(ctx)
}

// A leader that had been paused and replaced gave its own fenced task another 40 s.
func TestLeaseNeedsAQuorum(t *testing.T) {
	inTerm(t, func(r *rig) {
		id := r.registerKeeper("n1")
		r.lease("n1", id)
		r.deposed.Store(true)
		if resp, err := r.d.Presence().Lease(r.as("n1"), &skepv1.LeaseRequest{SessionId: id}); err == nil {
			t.Errorf("a leader without a quorum granted %v", resp)
		}
	})
}

// A worker was declared down because the follower that it was connected to was lost.
func TestWorkerBehindALostManager(t *testing.T) {
	for _, managerLost := range []bool{true, false} {
		t.Run(fmt.Sprint("manager lost ", managerLost), func(t *testing.T) {
			inTerm(t, func(r *rig) {
				r.crowd(1, func(int) bool { return !managerLost })
				open(r, "n1", func(s *stream[api.SessionMessage]) error {
					s.ctx = wire.WithIdentity(s.ctx, wire.Identity{NodeID: "n1", Forwarder: "c0"})
					return r.d.Session(new(api.SessionRequest), s)
				}).latest()
				time.Sleep(10 * time.Second)
				if managerLost {
					r.wantNode("n1", api.NodeStatus_READY, "")
					time.Sleep(unknownGrace)
				}
				r.wantNode("n1", api.NodeStatus_DOWN, failureMessage)
			})
		})
	}
}

// Three lost nodes made every later failure part of "most nodes", so that nothing was replaced any more.
func TestEarlierLossesDoNotHoldFailover(t *testing.T) {
	inTerm(t, func(r *rig) {
		dies := time.Now().Add(15 * time.Second)
		r.crowd(5, func(i int) bool { return i == 4 || i == 3 && time.Now().Before(dies) })
		time.Sleep(30 * time.Second)
		r.wantNode("c3", api.NodeStatus_DOWN, failureMessage)
	})
}

func TestDrainedNodesDoNotHoldFailover(t *testing.T) {
	inTerm(t, func(r *rig) {
		r.crowd(5, func(i int) bool { return i == 4 })
		for _, id := range []string{"c0", "c1"} {
			r.update(func(tx *store.Tx) error {
				n := model.Clone(tx.Snapshot().Node(id))
				n.Spec = &api.NodeSpec{Availability: api.NodeSpec_DRAIN}
				return tx.Update(n)
			})
		}
		time.Sleep(10 * time.Second)
		r.wantNode("c3", api.NodeStatus_DOWN, failureMessage)
	})
}
