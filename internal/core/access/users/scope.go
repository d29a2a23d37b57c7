package users

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// Scope is the part of a swarm that a user can read and modify: the objects of certain stacks. The zero value is the
// whole swarm.
type Scope struct {
	// own are the scope's stacks. longer are other scopes' stacks whose names begin with one of own, followed by an
	// underscore or an image name separator. Both are in lower case.
	own, longer []string
}

// NewScope returns the scope that consists of stacks, or the whole swarm if stacks is empty. known lists the stacks of
// all scopes in the swarm.
func NewScope(stacks, known []string) Scope { return newScope(stacks, stackname.Keys(known)) }

// ScopeIn is NewScope with the stacks that a swarm knows.
func ScopeIn(s *store.Snapshot, stacks []string) Scope { return newScope(stacks, Stacks(s)) }

// newScope takes known as stackname.Keys returns them.
func newScope(stacks, known []string) Scope {
	s := Scope{own: stackname.Keys(stacks)}
	for _, own := range s.own {
		for _, prefix := range []string{own + "-", own + "_"} {
			for i, _ := slices.BinarySearch(known, prefix); i < len(known) && strings.HasPrefix(known[i], prefix); i++ {
				if !slices.Contains(s.own, known[i]) {
					s.longer = append(s.longer, known[i])
				}
			}
		}
	}
	s.longer = stackname.Keys(s.longer)
	return s
}

// Whole reports whether the scope is the whole swarm.
func (s Scope) Whole() bool { return len(s.own) == 0 }

// Stacks returns the names of the scope's stacks in lower case, sorted; none means the whole swarm.
func (s Scope) Stacks() []string { return slices.Clone(s.own) }

// Holds reports whether an object is in the scope: among the stacks of all scopes, the longest one that matches its
// name must belong to this scope.
func (s Scope) Holds(name string) bool {
	own := stackname.Owner(name, s.own)
	return s.Whole() || own != "" && len(own) > len(stackname.Owner(name, s.longer))
}

// HoldsImage reports whether an image that was built or loaded is in the scope.
func (s Scope) HoldsImage(name string) bool {
	own := stackname.ImageOwner(name, s.own)
	return s.Whole() || own != "" && len(own) > len(stackname.ImageOwner(name, s.longer))
}
