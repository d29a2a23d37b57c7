package ca

import (
	"context"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// A join creates its node's entry before the node has done anything. If the join fails, the node withdraws. One that
// cannot, because it has no usable certificate or has crashed, is removed after a timeout.

// joinTimeout is how long a node has at least for its first session, once its certificate request is answered.
const joinTimeout = 10 * time.Minute

// Withdraw removes a node whose join has failed, and revokes its certificate. It returns Precondition for a node that has
// taken part in the swarm, so that a stolen certificate cannot release that node's tasks and volumes.
func (s *Server) Withdraw(ctx context.Context, nodeID string) error {
	members := s.members()
	_, err := s.state.Update(ctx, func(tx *store.Tx) error {
		node := tx.Snapshot().Node(nodeID)
		if node == nil {
			return nil
		}
		if tookPart(node, members) {
			return model.Errorf(model.Precondition, "node %s has taken part in the swarm: remove it with `skep nodes rm %[1]s`", nodeID)
		}
		cluster := model.Clone(tx.Snapshot().Cluster())
		if cluster.BlacklistedCertificates == nil {
			cluster.BlacklistedCertificates = map[string]*api.BlacklistedCertificate{}
		}
		cluster.BlacklistedCertificates[nodeID] = pki.Blacklisted(node)
		pki.ForgetRemoved(cluster, tx.Now())
		if err := tx.Update(cluster); err != nil {
			return err
		}
		return tx.Remove(model.Nodes, nodeID)
	})
	if err == nil {
		s.log.Info("removed the node of a failed join", slog.String("node_id", nodeID))
	}
	return err
}

// tookPart reports whether a node has had a session or is a raft member. Only then can it have tasks, volumes or keys.
func tookPart(node *api.Node, members []*api.RaftMember) bool {
	for _, m := range members {
		if m.GetNodeId() == node.GetId() {
			return true
		}
	}
	return node.GetDescription() != nil || node.GetStatus().GetAddr() != ""
}

// runJoinExpiry removes the nodes that have not completed their joins at two consecutive checks.
func (s *Server) runJoinExpiry(ctx context.Context) error {
	ticker := time.NewTicker(joinTimeout)
	defer ticker.Stop()
	var before map[string]bool
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		incomplete := s.incompleteJoins()
		for id := range incomplete {
			if !before[id] {
				continue
			}
			if err := s.Withdraw(ctx, id); err != nil {
				s.log.Warn("cannot remove the node of a failed join", slog.String("node_id", id), slog.Any("error", err))
			}
		}
		before = incomplete
	}
}

// incompleteJoins returns the IDs of the nodes that have not taken part, although they do not wait for a certificate.
func (s *Server) incompleteJoins() map[string]bool {
	ids, members := map[string]bool{}, s.members()
	for node := range s.state.View().Nodes() {
		if node.GetCertificate() != nil && !wanted(node) && !tookPart(node, members) {
			ids[node.GetId()] = true
		}
	}
	return ids
}
