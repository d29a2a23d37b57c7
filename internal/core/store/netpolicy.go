package store

import (
	"io"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func netPolicySetting() Setting[*skepv1.SwarmNetPolicy] {
	return Setting[*skepv1.SwarmNetPolicy]{
		Kind:        model.NetPolicyKind,
		Description: "which networks are closed and where services may go, set by skep net policy",
	}
}

// NetPolicy returns the swarm-wide network policy.
func (s *Snapshot) NetPolicy() *skepv1.SwarmNetPolicy {
	r, _ := s.OnlyOf(model.NetPolicyKind)
	return netspec.NetPolicyOf(r)
}

// SetNetPolicy stores the swarm-wide network policy. IDs are taken from random.
func (tx *Tx) SetNetPolicy(random io.Reader, p *skepv1.SwarmNetPolicy) error {
	return netPolicySetting().Put(tx, random, p)
}

// ClosedNetworks returns the ids of the closed networks, sorted.
func (s *Snapshot) ClosedNetworks() []string {
	var out []string
	for n := range withKey[*api.Network](s, model.Networks, closedKey) {
		out = append(out, n.GetId())
	}
	return out
}
