package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// deregisterTimeout bounds the removal of a failed join's node from the swarm.
const deregisterTimeout = 5 * time.Second

// undoJoin removes what a member whose join has failed left on this host and in the swarm, and returns the error for
// the user. Its agent may already have received tasks and networks.
func (s *membership) undoJoin(ctx context.Context, m *member, cause error) error {
	if strings.Contains(cause.Error(), replica.UnreachableText) {
		s.cfg.Log.Warn("the leader cannot reach this node", slog.Any("error", cause))
		cause = model.Errorf(model.Unavailable, "%s %s: allow TCP port %d from the other nodes in this host's firewall "+
			"(`skep net allow`) and in the provider's firewall or security group. Behind NAT, join as a worker",
			replica.UnreachableText, m.saved.AdvertiseAddr, address.Port(m.saved.AdvertiseAddr))
	}
	return errors.Join(cause, s.clear(), stopRouter(ctx, s.cfg), removeTasks(ctx, s.cfg), releaseNetworks(ctx, s.cfg), m.deregister(ctx))
}

// deregister removes this node from the swarm's list of nodes. Only a manager's certificate permits that.
func (m *member) deregister(ctx context.Context) error {
	if m.creds.Role() == pki.ManagerRole {
		ctx, cancel := context.WithTimeout(ctx, deregisterTimeout)
		defer cancel()
		// The removal closes this node's connections, which can lose the response. The second call is then denied.
		for range 2 {
			if code := status.Code(m.removeSelf(ctx)); code == codes.OK || code == codes.NotFound || code == codes.PermissionDenied {
				return nil
			}
		}
	}
	return fmt.Errorf("the swarm may still list this attempt as node %s: see `skep status` on a manager", m.creds.NodeID())
}

func (m *member) removeSelf(ctx context.Context) error {
	conn, err := wire.Dial(m.creds, m.saved.RemoteAddr, pki.ManagerRole)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	_, err = api.NewControlClient(conn).RemoveNode(ctx, &api.RemoveNodeRequest{NodeId: m.creds.NodeID(), Force: true})
	return err
}
