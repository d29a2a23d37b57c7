package wire

import (
	"testing"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

// TestPerson: the leader learns for which user a manager calls, also through another manager, and believes no
// worker who says so.
func TestPerson(t *testing.T) {
	inRig(t, func(r *rig) {
		ctx := WithPrincipal(r.Context(), &skepv1.Person{Who: "cn=alice", Role: "operator"})
		for _, addr := range []string{leaderAddr, followerAddr} {
			for role, want := range map[string]string{pki.ManagerRole: "cn=alice", pki.WorkerRole: ""} {
				r.with(r.creds("10.0.0.9", "n", "swarm", role), addr, func(conn *grpc.ClientConn) {
					r.person = nil
					if _, err := api.NewDispatcherClient(conn).Heartbeat(ctx, new(api.HeartbeatRequest)); err != nil {
						t.Fatal(err)
					}
					if r.person.GetWho() != want {
						t.Errorf("%s by %s: called for %q, want %q", addr, role, r.person.GetWho(), want)
					}
				})
			}
		}
	})
}
