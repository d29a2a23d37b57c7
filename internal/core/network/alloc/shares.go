package alloc

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

// Shares limits the addresses that services get in the networks that teams share. Package claims implements it.
type Shares interface {
	// MayTake reports whether the service with a name may get another IPv4 address in a network.
	MayTake(n *api.Network, service string) bool
	// Take counts one that it has got.
	Take(n *api.Network, service string)
}

// SharesChanged makes Released report the networks in which Shares has refused an address.
func (s *State) SharesChanged() {
	for id := range s.refused {
		s.released[id] = true
	}
	clear(s.refused)
}

// checkShare returns a *BlockedError if the free addresses of a network are reserved for other teams.
func (g *grant) checkShare(n *network) error {
	if g.Shares == nil || g.service == "" || g.Shares.MayTake(n.record, g.service) {
		return nil
	}
	g.refused[n.record.GetId()] = true
	return &BlockedError{
		On: n.record.GetId(), Reason: reason.Reason{Codes: []reason.Code{reason.NoFreeAddress}, Subject: nameOf(n.record)},
		Text: fmt.Sprintf("network %s has no free address left that is not reserved for other teams: old tasks keep theirs "+
			"until they stop, also on a node that is down. Wait for that, run fewer tasks, or ask an admin for a larger subnet", nameOf(n.record)),
	}
}

// countShares reports the new addresses of a grant that is kept.
func (g *grant) countShares() {
	if g.Shares == nil || g.service == "" {
		return
	}
	for _, n := range g.joined {
		g.Shares.Take(n.record, g.service)
	}
}
