package swarmpolicy

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/grants"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
)

func describeStackGrant(g *skepv1.StackGrant) Entry {
	e := Entry{Name: within(strings.TrimSpace(g.GetKind()+" "+g.GetName()), "", g.GetStack()), Stack: g.GetStack()}
	switch {
	case g.GetReadOnly():
		e.Settings = "read-only"
	case g.GetKind() == grants.Mount:
		e.Settings = "writable"
	}
	return e
}

// checkStackGrants checks the grants in the policy of owners against each other, and new ones against the swarm. A stored
// grant that a later node or tenant has made invalid has no effect, and blocks no other change.
func checkStackGrants(s *store.Snapshot, owners teams.Owners) error {
	all := grants.List(owners.Policy().GetGrants())
	for _, g := range all {
		if slices.ContainsFunc(s.Policy().GetGrants(), func(stored *skepv1.StackGrant) bool { return grants.Same(stored, g) }) {
			continue
		}
		if owners.IsForeignVolume(g) {
			return model.Invalidf("volume %s cannot be granted to stack %s, because it belongs to stack %s, which has other users: "+
				"use a volume whose name is in no stack, or put both stacks in one team", g.GetName(), g.GetStack(), owners.Stack(g.GetName()))
		}
		if err := grants.CheckNodes(g, s.Nodes()); err != nil {
			return err
		}
	}
	return all.CheckNesting()
}
