package users

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// TeamNamed returns the team of a policy with a name, or nil.
func TeamNamed(p *skepv1.SwarmPolicy, name string) *skepv1.Team {
	for _, t := range p.GetTeams() {
		if strings.EqualFold(t.GetName(), name) {
			return t
		}
	}
	return nil
}

// StacksOf returns the stacks in a user's scope: the user's own, and those of the user's teams in p.
func StacksOf(p *skepv1.SwarmPolicy, u *skepv1.User) []string {
	stacks := slices.Clone(u.GetStacks())
	for _, name := range u.GetTeams() {
		stacks = append(stacks, TeamNamed(p, name).GetStacks()...)
	}
	return stacks
}
