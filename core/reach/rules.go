package reach

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/stackname"
)

// Rules are where services may go outside, whatever they say themselves: by stackname.Key, "" for all
// services.
type Rules map[string]Outward

// RulesOf returns the rules of the swarm's policies.
func RulesOf(p *skepv1.SwarmNetPolicy) Rules {
	if len(p.GetOutward()) == 0 {
		return nil
	}
	r := Rules{}
	for _, rule := range p.GetOutward() {
		o, err := ParseOutward(rule.GetRule())
		if err != nil { // of a newer version: nothing is safe but nothing
			o = Outward{Limited: true}
		}
		key := stackname.Key(rule.GetStack())
		if other, ok := r[key]; ok { // older versions stored a rule for each spelling
			o = o.And(other)
		}
		r[key] = o
	}
	return r
}

// Of returns what the rules say of a service. It belongs to a stack by its name, whatever its labels say.
func (r Rules) Of(service string) Outward {
	out := r[""]
	for _, stack := range stackname.Candidates(service) {
		if rule, on := r[stack]; on {
			out = out.And(rule)
		}
	}
	return out
}

// OutwardOf returns where a service may go: as it says itself, and the rules. What cannot be read was
// written by a manager that does not know it, and forbids everything.
func (r Rules) OutwardOf(a *api.Annotations) Outward {
	own, err := ParseOutward(a.GetLabels()[model.OutwardLabel])
	if err != nil {
		own = Outward{Limited: true}
	}
	if len(r) == 0 {
		return own
	}
	return own.And(r.Of(a.GetName()))
}

// Equal reports whether two sets of rules say the same.
func (r Rules) Equal(other Rules) bool { return maps.EqualFunc(r, other, Outward.Equal) }

// Equal reports whether both allow the same.
func (o Outward) Equal(other Outward) bool {
	return o.Limited == other.Limited && slices.Equal(o.Allowed, other.Allowed) && slices.Equal(o.Denied, other.Denied)
}
