package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// deregisterTimeout bounds the removal of a failed join's node from the swarm.
	deregisterTimeout = 5 * time.Second
	// A failed removal is tried deregisterAttempts times, deregisterPause apart.
	deregisterAttempts = 4
	deregisterPause    = 250 * time.Millisecond
)

// unreachable reports whether a manager's fault is that the leader cannot connect to it.
func unreachable(fault error) bool {
	return fault != nil && strings.Contains(fault.Error(), replica.UnreachableText)
}

// undoJoin removes what a member whose join has failed left on this host and in the swarm, and returns the error for
// the user. Its agent may already have received tasks and networks.
func (s *membership) undoJoin(ctx context.Context, m *member, cause error) error {
	if unreachable(cause) {
		s.cfg.Log.Warn("the leader cannot reach this node", slog.Any("error", cause))
		cause = model.Errorf(model.Unavailable, "%s %s: allow TCP port %d from the other nodes in this host's firewall "+
			"(`skep net allow`) and in the provider's firewall or security group. Behind NAT, join as a worker",
			replica.UnreachableText, m.saved.AdvertiseAddr, address.Port(m.saved.AdvertiseAddr))
	}
	// The member still runs, because the quorum may need its vote to remove it.
	remains := m.deregister(ctx)
	return errors.Join(cause, s.clear(), stopRouter(ctx, s.cfg), removeTasks(ctx, s.cfg), releaseNetworks(ctx, s.cfg), remains)
}

// deregister removes this node from the swarm. Every join gets a new node ID, so no earlier entry is affected.
func (m *member) deregister(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deregisterTimeout) // also if the join was canceled
	defer cancel()
	for left := deregisterAttempts; ; left-- {
		// The removal closes this node's connections, which can lose the response. The next call is then denied.
		err := m.removeSelf(ctx)
		if err == nil || wire.SaysRemoved(err) {
			return nil
		}
		if left == 1 || status.Code(err) == codes.Unimplemented || backoff.Sleep(ctx, deregisterPause) != nil {
			m.cfg.Log.Warn("cannot remove this node from the swarm after a failed join", slog.Any("error", err))
			return fmt.Errorf("the swarm may still list this attempt as node %s: see `skep status` on a manager", m.creds.NodeID())
		}
	}
}

func (m *member) removeSelf(ctx context.Context) error {
	conn, err := wire.Dial(m.creds, m.saved.RemoteAddr, pki.ManagerRole)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	if m.creds.Role() == pki.ManagerRole {
		return removeManager(ctx, conn, m.creds.NodeID())
	}
	_, err = skepv1.NewPresenceClient(conn).Leave(wire.AsWithdrawal(ctx), new(skepv1.LeaveRequest))
	return err
}

// removeManager takes a manager out of raft, if it got that far, and then removes its node.
func removeManager(ctx context.Context, conn grpc.ClientConnInterface, nodeID string) error {
	control := api.NewControlClient(conn)
	found, err := control.GetNode(ctx, &api.GetNodeRequest{NodeId: nodeID})
	if err != nil {
		return err
	}
	if inRaft := found.GetNode().GetManagerStatus(); inRaft != nil {
		leave := &api.LeaveRequest{Node: &api.RaftMember{RaftId: inRaft.GetRaftId()}}
		if _, err := api.NewRaftMembershipClient(conn).Leave(ctx, leave); err != nil {
			return err
		}
	}
	_, err = control.RemoveNode(ctx, &api.RemoveNodeRequest{NodeId: nodeID, Force: true})
	return err
}
