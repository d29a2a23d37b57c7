// Package portrange finds the ranges in a service's list of published ports, which has an entry for each port. The
// package keeps no state.
package portrange

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
)

const (
	// Limit is the number of ports that a service can publish. Every task is stored with all of them.
	Limit = 20_000
	// Large is the size from which a range counts as a pool, whose ports a server opens as it needs them.
	Large = 100
)

// Range is consecutive ports of one protocol and mode with consecutive targets.
type Range struct {
	First *api.PortConfig
	Size  uint32
}

// Of returns the ranges of some ports, in the order of their first ports. Unless alike is nil, it can keep a port from
// continuing the range of the one before it.
func Of(ports []*api.PortConfig, alike func(a, b *api.PortConfig) bool) []Range {
	byKey := make(map[key]*api.PortConfig, len(ports))
	for _, p := range ports {
		byKey[keyOf(p)] = p
	}
	next, continues := map[*api.PortConfig]*api.PortConfig{}, map[*api.PortConfig]bool{}
	for k, p := range byKey {
		if after := byKey[k.next()]; after != nil && (alike == nil || alike(p, after)) {
			next[p], continues[after] = after, true
		}
	}
	var out []Range
	for _, p := range ports {
		if continues[p] {
			continue
		}
		r := Range{First: p}
		for ; p != nil; p = next[p] {
			r.Size++
		}
		out = append(out, r)
	}
	return out
}

type key struct {
	name              string
	protocol          api.PortConfig_Protocol
	mode              api.PortConfig_PublishMode
	published, target uint32
}

func keyOf(p *api.PortConfig) key {
	return key{p.GetName(), p.GetProtocol(), p.GetPublishMode(), p.GetPublishedPort(), p.GetTargetPort()}
}

func (k key) next() key {
	if k.published != 0 { // otherwise the swarm assigns one
		k.published++
	}
	k.target++
	return k
}

// Published returns the published ports as in "8080" or "50000-50999", or "0" if the swarm has yet to assign them.
func (r Range) Published() string { return r.from(r.First.GetPublishedPort()) }

// Targets returns the container's ports and the protocol, as in "80/tcp" or "50000-50999/udp".
func (r Range) Targets() string { return r.from(r.First.GetTargetPort()) + "/" + r.Protocol() }

// Protocol returns the protocol in lower case.
func (r Range) Protocol() string { return strings.ToLower(r.First.GetProtocol().String()) }

func (r Range) from(first uint32) string {
	if r.Size == 1 || first == 0 {
		return fmt.Sprint(first)
	}
	return fmt.Sprintf("%d-%d", first, first+r.Size-1)
}
