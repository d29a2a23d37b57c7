package store

import (
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// PolicyRecord declares the record with the swarm's teams, the rules for teams, and the rules that only warn. Package
// swarmpolicy combines it with the records of the other rules.
func PolicyRecord() Setting[*skepv1.SwarmPolicy] {
	return Setting[*skepv1.SwarmPolicy]{Kind: model.PolicyKind, Description: "teams and their rules, set by skep team and skep policy"}
}

// Policy returns the PolicyRecord, or nil if there is none. The snapshot owns it: to edit it, use PolicyRecord().Get.
func (s *Snapshot) Policy() *skepv1.SwarmPolicy { return s.tenancy.Policy }

// SetPolicy stores the PolicyRecord. IDs are taken from random.
func (tx *Tx) SetPolicy(random io.Reader, p *skepv1.SwarmPolicy) error {
	return PolicyRecord().Put(tx, random, p)
}

// Tenancy says which stacks have owners. Nearly every request needs it, so a snapshot keeps it decoded. Its fields
// must not be modified.
type Tenancy struct {
	Policy *skepv1.SwarmPolicy
	// Stacks are the keys of the stacks that a team or a user has, sorted.
	Stacks []string
	// Teams are the teams by the keys of their stacks.
	Teams map[string]*skepv1.Team
	// Hosts are the grants of host names, by their hosts.
	Hosts map[string][]*skepv1.HostGrant
}

// NewTenancy returns the tenancy for the teams and users of a policy, and for the stacks of further users.
func NewTenancy(p *skepv1.SwarmPolicy, stacks []string) Tenancy {
	t := Tenancy{Policy: p, Teams: map[string]*skepv1.Team{}, Hosts: map[string][]*skepv1.HostGrant{}}
	for _, g := range p.GetHosts() {
		t.Hosts[g.GetHost()] = append(t.Hosts[g.GetHost()], g)
	}
	stacks = slices.Clip(stacks)
	for _, u := range p.GetUsers() {
		stacks = append(stacks, u.GetStacks()...)
	}
	for _, team := range slices.Backward(p.GetTeams()) {
		stacks = append(stacks, team.GetStacks()...)
		for _, stack := range team.GetStacks() {
			t.Teams[stack] = team
		}
	}
	t.Stacks = slices.Clip(stackname.Keys(stacks))
	return t
}

// Tenancy returns the swarm's tenancy, regardless of the snapshot's scope.
func (s *Snapshot) Tenancy() Tenancy { return s.tenancy }

// putTenancy updates the tenancy for a resource that has changed. Either version may be nil.
func (s *Snapshot) putTenancy(old, updated *api.Resource) {
	policy, before, after := s.tenancy.Policy, stacksOfUser(old), stacksOfUser(updated)
	switch {
	case isPolicy(updated):
		policy = PolicyRecord().Decode(updated)
	case isPolicy(old):
		policy = nil
	case slices.Equal(before, after):
		return
	}
	if len(before) > 0 {
		s.userStacks.remove(s.self, old.GetId())
	}
	if len(after) > 0 {
		s.userStacks.set(s.self, updated.GetId(), after)
	}
	stacks := map[string]bool{}
	s.userStacks.scan(func(_ string, own []string) bool {
		for _, stack := range own {
			stacks[stack] = true
		}
		return true
	})
	s.tenancy = NewTenancy(policy, slices.Collect(maps.Keys(stacks)))
}

func isPolicy(r *api.Resource) bool {
	return r.GetKind() == model.PolicyKind && strings.EqualFold(model.NameOf(r), model.PolicyKind)
}

// stacksOfUser returns the stacks that a user has without a team, and nil for other resources.
func stacksOfUser(r *api.Resource) []string {
	u, _ := decodePayload[*skepv1.User](r, model.UserKind) // nil after an error
	return u.GetStacks()
}
