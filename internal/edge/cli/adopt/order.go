package adopt

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file orders the projects, and the services of each.

// inGroups splits items into groups that each need only earlier ones. The rest of a cycle becomes the last group.
func inGroups[T comparable](items []T, needs func(item, other T) bool) (groups [][]T) {
	for left := slices.Clone(items); len(left) > 0; {
		waits := func(item T) bool {
			return slices.ContainsFunc(left, func(other T) bool { return other != item && needs(item, other) })
		}
		group := slices.DeleteFunc(slices.Clone(left), waits)
		if len(group) == 0 {
			group = slices.Clone(left)
		}
		groups, left = append(groups, group), slices.DeleteFunc(left, func(item T) bool { return slices.Contains(group, item) })
	}
	return groups
}

// startOrder returns the keys of the services that have containers, in groups that each depend only on earlier ones.
func (p *project) startOrder() [][]string {
	after := map[string][]string{}
	for _, s := range p.adopted() {
		after[s.Key] = s.After
	}
	return inGroups(slices.Sorted(maps.Keys(p.services)), func(key, other string) bool { return slices.Contains(after[key], other) })
}

// sortProjects puts a project after those that it names. A proxy names its upstreams in files, so it comes after all
// that do not name it. Other projects keep their order.
func sortProjects(projects []*project) []*project {
	return slices.Concat(inGroups(projects, func(p, other *project) bool {
		return p.names(other) || p.isProxy() && !other.isProxy() && !other.names(p)
	})...)
}

// names reports whether the environment or the command of one of its containers has a host name of another project.
func (p *project) names(other *project) bool {
	for _, c := range p.containers() {
		for _, network := range sharedNetworks(c) {
			own := p.hostNames(network)
			if slices.ContainsFunc(other.hostNames(network), func(name string) bool {
				return !slices.Contains(own, name) && p.services[name] == nil && c.mentions(name)
			}) {
				return true
			}
		}
	}
	return false
}

// hostNames returns the names that its containers have in a network.
func (p *project) hostNames(network string) (names []string) {
	for _, c := range p.containers() {
		if slices.Contains(sharedNetworks(c), network) {
			names = slices.Concat(names, []string{c.name()}, c.NetworkSettings.Networks[network].Aliases)
		}
	}
	return names
}

// isProxy reports whether the project publishes a port of HTTP or HTTPS.
func (p *project) isProxy() bool {
	isWeb := func(port swarm.PortConfig) bool { return port.PublishedPort == 80 || port.PublishedPort == 443 }
	return slices.ContainsFunc(p.adopted(), func(s compose.Service) bool {
		return s.Spec.EndpointSpec != nil && slices.ContainsFunc(s.Spec.EndpointSpec.Ports, isWeb)
	})
}
