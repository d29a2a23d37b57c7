package dispatcher

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// registerKeeper opens the session of a node that ends its fenced tasks by itself.
func (r *rig) registerKeeper(node string) string {
	req := &api.SessionRequest{Description: &api.NodeDescription{
		Engine: &api.EngineDescription{Labels: map[string]string{nodespec.LeaseLabel: "true"}},
	}}
	return open(r, node, func(s *stream[api.SessionMessage]) error { return r.d.Session(req, s) }).latest().GetSessionId()
}

func (r *rig) lease(node, session string) time.Duration {
	r.Helper()
	resp, err := r.d.Presence().Lease(r.as(node), &skepv1.LeaseRequest{SessionId: session})
	if err != nil {
		r.Fatal(err)
	}
	return resp.GetLease().AsDuration()
}

// The node may use its lease to the end: the manager says that the tasks have stopped after that.
func TestLeasesEnd(t *testing.T) {
	inTerm(t, func(r *rig) {
		id := r.registerKeeper("n1")
		r.register("n2")
		time.Sleep(5 * time.Second)
		lease := r.lease("n1", id)
		time.Sleep(lease)
		r.wantNode("n1", api.NodeStatus_DOWN, failureMessage)
		r.wantNode("n2", api.NodeStatus_DOWN, failureMessage)
		time.Sleep(nodespec.LeaseMargin + time.Second)
		r.wantNode("n1", api.NodeStatus_DOWN, failureMessage+nodespec.LeasesOver)
		time.Sleep(time.Hour)
		r.wantNode("n2", api.NodeStatus_DOWN, failureMessage) // it keeps none
		r.registerKeeper("n1")
		r.wantNode("n1", api.NodeStatus_READY, "")
	})
}

// A new leader does not know what the last one granted: it waits a whole lease.
func TestNewLeaderWaitsForLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.lead()
		r.lease("n1", r.registerKeeper("n1"))
		time.Sleep(30 * time.Second)
		r.stop()
		r.lead()
		defer func() { r.stop() }()
		time.Sleep(nodespec.FenceLease)
		r.wantNode("n1", api.NodeStatus_DOWN, failureMessage)
		time.Sleep(nodespec.LeaseMargin + time.Second)
		r.wantNode("n1", api.NodeStatus_DOWN, failureMessage+nodespec.LeasesOver)
	})
}
