package sched

import (
	"path"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// grantedPaths rejects the nodes on which a granted mount would expose the daemon's own files. Such a node has joined, or
// moved its data root, after the grant.
func (s *State) grantedPaths(t *api.Task) filter {
	var sources []string
	for _, m := range t.GetSpec().GetContainer().GetMounts() {
		if m.GetType() != api.Mount_BIND {
			continue
		}
		if s.rules.Teams.GrantsFor(users.Scope{}, t.GetServiceAnnotations().GetName()).Has(grants.Mount, path.Clean(m.GetSource())) {
			sources = append(sources, m.GetSource())
		}
	}
	if len(sources) == 0 {
		return filter{}
	}
	return filter{"Grant", plural("a granted path overlaps the daemon's files on %s"), func(n *node) bool {
		return !slices.ContainsFunc(sources, func(source string) bool { return grants.DaemonPath(n.GetDescription(), source) != "" })
	}}
}
