// Package exposure says which of the credentials that a removed manager knew are still valid. It owns the records of kind
// skep.former-manager, which have a digest of each credential at the time of the demotion. A credential counts as replaced
// when its digest differs, so no command that replaces one has to know of this package.
package exposure

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Steps is where the manual says what to do about a stolen manager.
const Steps = "docs/operate/credentials.md"

func records() store.Collection[*skepv1.FormerManager] {
	return store.Collection[*skepv1.FormerManager]{Kind: model.FormerManagerKind, Description: "which credentials a former manager knew"}
}

func digest(nodeID string, c Credential) uint64 {
	mac := hmac.New(sha256.New, []byte(nodeID))
	mac.Write(c.value)
	return binary.BigEndian.Uint64(mac.Sum(nil))
}

// knownTo returns the record of a node that has the current state.
func knownTo(s *store.Snapshot, n *api.Node) *skepv1.FormerManager {
	r := &skepv1.FormerManager{NodeId: n.GetId(), Hostname: n.GetDescription().GetHostname()}
	for _, c := range credentialsOf(s.Whole()) {
		r.Digests = append(r.Digests, digest(n.GetId(), c))
	}
	slices.Sort(r.GetDigests())
	r.Digests = slices.Compact(r.GetDigests())
	return r
}

// RoleChanged records what a node knew if it is demoted, and forgets that if it is promoted.
func RoleChanged(tx *store.Tx, random io.Reader, old, n *api.Node) error {
	switch role := n.GetSpec().GetDesiredRole(); {
	case role == old.GetSpec().GetDesiredRole():
		return nil
	case role == api.NodeRole_MANAGER:
		return forget(tx, n.GetId())
	}
	return records().Put(tx, random, n.GetId(), knownTo(tx.Snapshot(), n))
}

// NodeRemoved keeps the record of a former manager that is removed by force, or that has not learned of its demotion. One
// that has stopped as a worker has deleted its state.
func NodeRemoved(tx *store.Tx, random io.Reader, n *api.Node) error {
	s := tx.Snapshot()
	r, hasState := records().Get(s, n.GetId()), n.GetCertificate().GetRole() == api.NodeRole_MANAGER
	isForced := r != nil && n.GetStatus().GetState() != api.NodeStatus_DOWN
	if !hasState && !isForced {
		return forget(tx, n.GetId())
	}
	if r == nil { // an older version or the recovery of the quorum has demoted it
		r = knownTo(s, n)
	}
	r.Removed = true
	return records().Put(tx, random, n.GetId(), r)
}

func forget(tx *store.Tx, nodeID string) error {
	if r := records().Resource(tx.Snapshot(), nodeID); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Removed returns the records of the managers that have been removed, and not dismissed.
func Removed(s *store.Snapshot) []*skepv1.FormerManager {
	return slices.DeleteFunc(records().List(s, ""), func(r *skepv1.FormerManager) bool { return !r.GetRemoved() })
}

// StillValid returns the credentials that a former manager knew, and that the swarm still uses, by kind.
func StillValid(s *store.Snapshot, r *skepv1.FormerManager) []Credential {
	return slices.DeleteFunc(credentialsOf(s), func(c Credential) bool {
		_, isKnown := slices.BinarySearch(r.GetDigests(), digest(r.GetNodeId(), c))
		return !isKnown || c.isDormant
	})
}

// Dismiss forgets the removed managers with a host name or an ID.
func Dismiss(tx *store.Tx, node string) error {
	found := slices.DeleteFunc(Removed(tx.Snapshot()), func(r *skepv1.FormerManager) bool {
		return r.GetNodeId() != node && !strings.EqualFold(r.GetHostname(), node)
	})
	if len(found) == 0 {
		return model.Errorf(model.NotFound, "the swarm has no note about a removed manager %.64q: `skep status` names those that it has", node)
	}
	for _, r := range found {
		if err := forget(tx, r.GetNodeId()); err != nil {
			return err
		}
	}
	return nil
}
