package dispatcher

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
)

const cloneText = "this host has the identity of the node at 192.0.2.7"

func (r *rig) beat(node, session string) {
	r.Helper()
	if _, err := r.heartbeat(node, session); err != nil {
		r.Fatal(err)
	}
}

func TestSessionIsLiveBeforeItsFirstHeartbeat(t *testing.T) {
	inTerm(t, func(r *rig) {
		_, id := r.register("n1")
		clone := r.session("n1", "")
		clone.quiet()
		r.beat("n1", id)
		clone.ended(codes.AlreadyExists, cloneText)
	})
}

func TestOnlyOneHostReplacesADeadSession(t *testing.T) {
	inTerm(t, func(r *rig) {
		_, id := r.register("n1")
		r.beat("n1", id)
		hosts := []*call[api.SessionMessage]{r.session("n1", ""), r.session("n1", "")}
		time.Sleep(skepPeriod + skepPeriod/10 + heartbeatMargin)
		synctest.Wait()
		if len(hosts[0].got) == 0 {
			hosts[0], hosts[1] = hosts[1], hosts[0]
		}
		hosts[1].quiet()
		r.beat("n1", hosts[0].next().GetSessionId())
		hosts[1].ended(codes.AlreadyExists, cloneText)
	})
}

// A node reopens its stream when its description changes, which is common just after a start.
func TestWaitingCloneDoesNotTakeAResumedSession(t *testing.T) {
	inTerm(t, func(r *rig) {
		first, id := r.register("n1")
		r.beat("n1", id)
		clone := r.session("n1", "")
		clone.quiet()
		first.end()
		time.Sleep(100 * time.Millisecond)
		clone.quiet()
		r.session("n1", id).next()
		r.beat("n1", id)
		clone.ended(codes.AlreadyExists, cloneText)
	})
}

func TestReturningNodeDoesNotWait(t *testing.T) {
	inTerm(t, func(r *rig) {
		killed, _ := r.register("n1")
		killed.end()
		synctest.Wait()
		_, id := r.register("n1")

		// After a change of address or a power loss, the old stream stays open.
		if got := r.session("n1", id).next().GetSessionId(); got != id {
			t.Errorf("the session %s became %s", id, got)
		}
		time.Sleep(3 * time.Second)
		r.register("n1")
	})
}
