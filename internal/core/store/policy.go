package store

import (
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// PolicyRecord declares the record with the swarm's teams, the rules for teams, and the rules that only warn. Package
// swarmpolicy combines it with the records of the other rules.
func PolicyRecord() Setting[*skepv1.SwarmPolicy] {
	return Setting[*skepv1.SwarmPolicy]{Kind: model.PolicyKind, Description: "teams and their rules, set by skep team and skep policy"}
}

// Policy returns the PolicyRecord, or nil if there is none.
func (s *Snapshot) Policy() *skepv1.SwarmPolicy { return PolicyRecord().Get(s) }

// SetPolicy stores the PolicyRecord. IDs are taken from random.
func (tx *Tx) SetPolicy(random io.Reader, p *skepv1.SwarmPolicy) error {
	return PolicyRecord().Put(tx, random, p)
}
