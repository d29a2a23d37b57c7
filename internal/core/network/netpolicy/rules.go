package netpolicy

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Rules are egress policies that apply to services regardless of their own labels. The zero value restricts nothing.
type Rules struct {
	// byStack is keyed by stackname.Key; the key "" applies to all services.
	byStack map[string]Egress
	// byTeam is keyed by the team's name. owners is set only if there are such rules.
	byTeam map[string]Egress
	owners teams.Owners
}

// RulesIn returns the egress rules that are enforced in a swarm.
func RulesIn(s *store.Snapshot) Rules {
	if len(s.Policy().GetEgress()) == 0 {
		return RulesOf(s.NetPolicy(), teams.Owners{})
	}
	return RulesOf(s.NetPolicy(), teams.Of(s))
}

// RulesOf returns the enforced rules of the swarm's network policy and of its teams.
func RulesOf(p *skepv1.SwarmNetPolicy, owners teams.Owners) Rules {
	r := Rules{byStack: map[string]Egress{}, byTeam: map[string]Egress{}}
	for _, rule := range Enforced(p, owners) {
		o, err := ParseEgress(rule.GetRule())
		if err != nil { // written by a newer version: fail closed
			o = Egress{Limited: true}
		}
		if rule.GetTeam() != "" {
			r.byTeam[rule.GetTeam()], r.owners = o, owners
			continue
		}
		key := stackname.Key(rule.GetStack())
		if other, ok := r.byStack[key]; ok { // older versions stored a rule for each spelling
			o = o.And(other)
		}
		r.byStack[key] = o
	}
	return r
}

// Enforced lists the rules that RulesOf combines.
func Enforced(p *skepv1.SwarmNetPolicy, owners teams.Owners) []*skepv1.OutwardRule {
	return slices.DeleteFunc(slices.Concat(p.GetOutward(), owners.Policy().GetEgress()), (*skepv1.OutwardRule).GetWarn)
}

// Of returns the combined rules for a service. Its stack and team are determined by its name, not by its labels. For the
// name "", that is the rule for all services.
func (r Rules) Of(service string) Egress {
	out := r.byStack[""]
	for _, stack := range stackname.Candidates(service) {
		if rule, on := r.byStack[stack]; on {
			out = out.And(rule)
		}
	}
	if rule, on := r.byTeam[r.owners.Team(service).GetName()]; on {
		out = out.And(rule)
	}
	return out
}

// EgressOf returns a service's effective egress policy: the intersection of its label and the rules. An
// invalid label was written by a manager that does not support it, and denies all egress.
func (r Rules) EgressOf(a *api.Annotations) Egress {
	own, err := ParseEgress(a.GetLabels()[netspec.EgressLabel])
	if err != nil {
		own = Egress{Limited: true}
	}
	if len(r.byStack)+len(r.byTeam) == 0 {
		return own
	}
	return own.And(r.Of(a.GetName()))
}

// Equal reports whether two sets of rules are equal.
func (r Rules) Equal(other Rules) bool {
	return maps.EqualFunc(r.byStack, other.byStack, Egress.Equal) && maps.EqualFunc(r.byTeam, other.byTeam, Egress.Equal) &&
		r.owners.Equal(other.owners)
}

// Equal reports whether two policies are equal.
func (o Egress) Equal(other Egress) bool {
	return o.Limited == other.Limited && slices.Equal(o.Allowed, other.Allowed) && slices.Equal(o.Denied, other.Denied)
}
