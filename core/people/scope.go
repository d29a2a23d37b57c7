package people

import (
	"slices"

	"github.com/skep-dev/skep/core/stackname"
)

// Scope is the part of a swarm that somebody sees and changes: what belongs to certain stacks. The zero
// value is the whole swarm.
type Scope struct {
	// own are the stacks of the scope, and longer those of others whose names begin with one of them and an
	// underscore, or what parts names of images. Both are in lower case.
	own, longer []string
}

// NewScope returns the scope of stacks; without any it is the whole swarm. Known are the stacks of all
// scopes of the swarm.
func NewScope(stacks, known []string) Scope {
	s := Scope{own: stackname.Keys(stacks)}
	for _, stack := range stackname.Keys(known) {
		if stackname.ImageOwner(stack, s.own) != "" && !slices.Contains(s.own, stack) {
			s.longer = append(s.longer, stack)
		}
	}
	return s
}

// Whole reports whether the scope is the whole swarm.
func (s Scope) Whole() bool { return len(s.own) == 0 }

// Stacks returns the names of the scope's stacks in lower case, sorted; none means the whole swarm.
func (s Scope) Stacks() []string { return slices.Clone(s.own) }

// Holds reports whether an object is in the scope: whether a stack of the scope owns its name, among the stacks of all
// scopes.
func (s Scope) Holds(name string) bool {
	own := stackname.Owner(name, s.own)
	return s.Whole() || own != "" && len(own) > len(stackname.Owner(name, s.longer))
}

// HoldsImage reports whether an image that was built or loaded is in the scope.
func (s Scope) HoldsImage(name string) bool {
	own := stackname.ImageOwner(name, s.own)
	return s.Whole() || own != "" && len(own) > len(stackname.ImageOwner(name, s.longer))
}
