package deploy

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// addAlias makes the container_name of a service an alias in the stack's own networks. An existing service without the
// alias keeps its spec, because a change would restart it.
func (p *Deployment) addAlias(s compose.Service, ready *readyService) {
	name, networks := s.ContainerName, slices.Clone(ready.spec.TaskTemplate.Networks)
	lacks := func(a swarm.NetworkAttachmentConfig) bool {
		return p.ownsNetwork(a.Target) && !slices.Contains(a.Aliases, name)
	}
	if name == "" || name == s.Spec.Name || !slices.ContainsFunc(networks, lacks) {
		return
	}
	if other := p.serviceNamed(name, s); other != "" {
		p.warn(warning.Note, fmt.Sprintf("note: services.%s.container_name: no effect: %s is a name of service %s", s.Key, name, other))
		return
	}
	if ready.before != nil && !hasOtherAliases(ready.before.Spec, ready.spec) {
		p.warn(warning.Note, fmt.Sprintf("note: services.%s.container_name: no effect on an existing service: "+
			"if others connect to that name, add `aliases: [%s]` to its networks", s.Key, name))
		return
	}
	for i, a := range networks {
		if lacks(a) { // it comes first, as it would if the files listed it
			networks[i].Aliases = append([]string{name}, a.Aliases...)
		}
	}
	ready.spec.TaskTemplate.Networks = networks
}

// ownsNetwork reports whether the stack creates a network.
func (p *Deployment) ownsNetwork(name string) bool {
	return slices.ContainsFunc(p.stack.Networks, func(n compose.Network) bool { return !n.External && n.Spec.Name == name })
}

// serviceNamed returns the key of another service that the files give a name, or "".
func (p *Deployment) serviceNamed(name string, except compose.Service) string {
	return p.keyInFiles(func(s compose.Service) bool {
		return s.Key != except.Key && (s.Spec.Name == name || countAliases(s.Spec)[name] > 0)
	})
}

// hasOtherAliases reports whether a deployed service has aliases beyond those in the files, such as its present or former
// container_name.
func hasOtherAliases(deployed, files swarm.ServiceSpec) bool {
	listed := countAliases(files)
	for alias, n := range countAliases(deployed) {
		if n > listed[alias] {
			return true
		}
	}
	return false
}

// countAliases returns the number of networks in which a service has each of its aliases.
func countAliases(spec swarm.ServiceSpec) map[string]int {
	counts := map[string]int{}
	for _, a := range spec.TaskTemplate.Networks {
		for _, alias := range a.Aliases {
			counts[alias]++
		}
	}
	return counts
}
