package ops

import (
	"context"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/storage/volumeops"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// GetNode returns a node with its manager status.
func (o *Ops) GetNode(ctx context.Context, req *api.GetNodeRequest) (*api.GetNodeResponse, error) {
	n, _, err := txn.Read[*api.Node](ctx, o.state, model.Nodes, req.GetNodeId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.GetNodeResponse{Node: withManagerStatus(n, o.members.Members())}, nil
}

// ListNodes returns the nodes that match all filters.
func (o *Ops) ListNodes(ctx context.Context, req *api.ListNodesRequest) (*api.ListNodesResponse, error) {
	f := req.GetFilters()
	resp := new(api.ListNodesResponse)
	state, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	members := o.members.Members()
	for n := range state.Nodes() {
		hostname := n.GetDescription().GetHostname()
		if within(hostname, f.GetNames()) && begins(hostname, f.GetNamePrefixes()) && begins(n.GetId(), f.GetIdPrefixes()) &&
			labelled(n.GetDescription().GetEngine().GetLabels(), f.GetLabels()) &&
			labelled(n.GetSpec().GetAnnotations().GetLabels(), f.GetNodeLabels()) &&
			within(n.GetRole(), f.GetRoles()) && within(n.GetSpec().GetMembership(), f.GetMemberships()) {
			resp.Nodes = append(resp.Nodes, withManagerStatus(n, members))
		}
	}
	return resp, nil
}

// withManagerStatus returns the node as raft sees it now; what is stored of it is ignored.
func withManagerStatus(n *api.Node, members []*api.RaftMember) *api.Node {
	m := memberOf(n.GetId(), members)
	if m == nil && n.GetManagerStatus() == nil {
		return n
	}
	c := model.Clone(n)
	c.ManagerStatus = nil
	if m != nil {
		c.ManagerStatus = &api.ManagerStatus{
			RaftId: m.GetRaftId(), Addr: m.GetAddr(),
			Leader: m.GetStatus().GetLeader(), Reachability: m.GetStatus().GetReachability(),
		}
	}
	return c
}

func memberOf(nodeID string, members []*api.RaftMember) *api.RaftMember {
	for _, m := range members {
		if m.GetNodeId() == nodeID {
			return m
		}
	}
	return nil
}

// UpdateNode changes role, availability, membership and labels of a node.
func (o *Ops) UpdateNode(ctx context.Context, req *api.UpdateNodeRequest) (*api.UpdateNodeResponse, error) {
	if err := needUpdate(req.GetNodeId(), req.GetNodeVersion(), req.GetSpec() != nil); err != nil {
		return nil, wire.ToStatus(err)
	}
	members, voters := o.members.Members(), o.members.Voters()
	var updated *api.Node
	err := o.update(ctx, func(tx *store.Tx) error {
		old := tx.Snapshot().Node(req.GetNodeId())
		if old == nil {
			return model.NotFoundError("node", req.GetNodeId())
		}
		if err := checkPromotion(tx.Snapshot(), old, req.GetSpec()); err != nil {
			return err
		}
		if old.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER && req.GetSpec().GetDesiredRole() == api.NodeRole_WORKER {
			if err := checkDemotion(tx.Snapshot(), old.GetId(), members, voters); err != nil {
				return err
			}
		}
		updated = model.Clone(old)
		updated.Spec = model.Clone(req.GetSpec())
		if nodespec.DrainOf(old) != "" && nodespec.DrainOf(updated) == "" {
			delete(updated.GetSpec().GetAnnotations().GetLabels(), nodespec.DrainLabel)
		}
		updated.Meta = withVersion(old.GetMeta(), req.GetNodeVersion())
		if err := exposure.RoleChanged(tx, o.random, old, updated); err != nil {
			return err
		}
		return tx.Update(updated)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &api.UpdateNodeResponse{Node: withManagerStatus(updated, members)}, nil
}

// checkPromotion refuses managers that could not lead: Docker Engines, which know nothing of Skep's
// networks and services, and versions of Skep that do not know all of the swarm's records.
func checkPromotion(s *store.Snapshot, n *api.Node, spec *api.NodeSpec) error {
	promoted := spec.GetDesiredRole() == api.NodeRole_MANAGER && n.GetSpec().GetDesiredRole() != api.NodeRole_MANAGER
	switch {
	case !promoted || n.GetDescription().GetEngine() == nil: // not known yet: checked when it joins raft
		return nil
	case model.Foreign(n.GetDescription()):
		return model.Errorf(model.Precondition,
			"node %s runs Docker Engine %s, which can be a worker of a Skep swarm but not a manager: promote a Skep node",
			n.GetId(), n.GetDescription().GetEngine().GetEngineVersion())
	default:
		return s.CheckManager(model.NodeName(n), feature.LevelOf(n.GetDescription()))
	}
}

// checkDemotion rejects a demotion that would leave no manager or no quorum. It counts desired
// roles, not current ones, so that demotions in progress are taken into account. A node whose
// promotion failed is not a raft member, and can be demoted.
func checkDemotion(s *store.Snapshot, nodeID string, members, voters []*api.RaftMember) error {
	managers := 0
	for n := range s.Nodes() {
		if n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER {
			managers++
		}
	}
	if managers <= 1 {
		return model.Errorf(model.Precondition, "attempting to demote the last manager of the swarm")
	}
	// Learners become voters shortly; the old member is removed only then.
	if voter := memberOf(nodeID, voters); voter != nil && !quorumWithout(voter, voters) && !quorumWithout(voter, members) {
		return model.Errorf(model.Precondition, "can't remove member from the raft: this would result in a loss of quorum")
	}
	return nil
}

// quorumWithout reports whether a majority of the remaining members would be reachable after a removal.
func quorumWithout(removed *api.RaftMember, members []*api.RaftMember) bool {
	reachable := 0
	for _, m := range members {
		if m.GetRaftId() != removed.GetRaftId() && m.GetStatus().GetReachability() == api.RaftMemberStatus_REACHABLE {
			reachable++
		}
	}
	return reachable > (len(members)-1)/2
}

// RemoveNode deletes a node that is down, or any with force, orphans its tasks, releases its volumes and
// bars its certificate.
func (o *Ops) RemoveNode(ctx context.Context, req *api.RemoveNodeRequest) (*api.RemoveNodeResponse, error) {
	if err := txn.RequireID(req.GetNodeId()); err != nil {
		return nil, wire.ToStatus(err)
	}
	members := o.members.Members()
	err := o.update(ctx, func(tx *store.Tx) error {
		n := tx.Snapshot().Node(req.GetNodeId())
		if n == nil {
			return model.NotFoundError("node", req.GetNodeId())
		}
		if memberOf(n.GetId(), members) != nil {
			return model.Errorf(model.Precondition,
				"node %s is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal", n.GetId())
		}
		if !req.GetForce() && n.GetStatus().GetState() == api.NodeStatus_READY {
			return model.Errorf(model.Precondition, "node %s is not down and can't be removed", n.GetId())
		}
		if err := o.blacklist(tx, n); err != nil {
			return err
		}
		if err := exposure.NodeRemoved(tx, o.random, n); err != nil {
			return err
		}
		return volumeops.RemoveNode(tx, o.random, n.GetId())
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(api.RemoveNodeResponse), nil
}

// blacklist revokes a removed node's certificate, and requests a rotation of the keys of
// encrypted networks.
func (o *Ops) blacklist(tx *store.Tx, n *api.Node) error {
	old := tx.Snapshot().Cluster()
	if old == nil {
		return nil
	}
	c := model.Clone(old)
	if c.BlacklistedCertificates == nil {
		c.BlacklistedCertificates = make(map[string]*api.BlacklistedCertificate)
	}
	c.BlacklistedCertificates[n.GetId()] = pki.Blacklisted(n)
	if len(c.GetNetworkBootstrapKeys()) > 0 {
		if err := pki.AskRotation(tx, o.random, pki.RotateOne); err != nil {
			return err
		}
	}
	pki.ForgetRemoved(c, tx.Now())
	return tx.Update(c)
}
