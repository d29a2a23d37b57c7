// Package apigrant reads the labels by which a service asks for an API socket in its tasks. It keeps no state.
//
// A grant is a function of the service's name and labels alone. control/admission decides who may set it, and
// core/access/users what it permits.
package apigrant

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

const (
	// Label is the service label with the socket's level.
	Label = "skep.api"
	// StacksLabel is the service label that lists the socket's stacks, or has "*" for the whole swarm.
	StacksLabel = "skep.api.stacks"
	// NodeLabel is the engine label of nodes that give tasks a socket.
	NodeLabel = "skep.task-sockets"
	// Path is the socket in a container.
	Path = "/var/run/docker.sock"
)

// Level is what a socket permits. Each level includes the lower ones.
type Level int

// The levels.
const (
	None Level = iota
	Discovery
	Viewer
	Operator
)

// String returns the level as the value of Label.
func (l Level) String() string { return [...]string{"none", "discovery", "viewer", "operator"}[l] }

// Grant is the access that a service asks for. The zero value is no socket.
type Grant struct {
	Level Level
	// Stacks are the keys of the stacks, sorted; none means the whole swarm.
	Stacks []string
}

// String describes the grant, as in "viewer of blog, shop". Equal grants have equal strings.
func (g Grant) String() string {
	if g.Level == None {
		return g.Level.String()
	}
	return g.Level.String() + " of " + cmp.Or(strings.Join(g.Stacks, ", "), "all stacks")
}

// Equal reports whether two grants are the same.
func (g Grant) Equal(other Grant) bool {
	return g.Level == other.Level && slices.Equal(g.Stacks, other.Stacks)
}

// Covers reports whether g has all the access of other.
func (g Grant) Covers(other Grant) bool {
	outside := func(stack string) bool { return !slices.Contains(g.Stacks, stack) }
	return other.Level == None ||
		g.Level >= other.Level && (len(g.Stacks) == 0 || len(other.Stacks) > 0 && !slices.ContainsFunc(other.Stacks, outside))
}

// Within reports whether the grant is limited to the stack of the service with a name.
func (g Grant) Within(service string) bool {
	return g.Level == None || len(g.Stacks) == 1 && stackname.Contains(g.Stacks[0], service)
}

// Of returns the grant of a service. Invalid labels grant nothing.
func Of(service *api.Annotations) Grant {
	g, _ := Parse(service)
	return g
}

// Parse is Of with the reason why the labels are invalid.
func Parse(service *api.Annotations) (Grant, error) {
	value, asked := service.GetLabels()[Label]
	list, listed := service.GetLabels()[StacksLabel]
	switch {
	case !asked && listed:
		return Grant{}, fmt.Errorf("label %s has no effect without the label %s", StacksLabel, Label)
	case !asked:
		return Grant{}, nil
	}
	level, err := ParseLevel(value)
	if err != nil {
		return Grant{}, err
	}
	if listed {
		stacks, err := ParseStacks(list)
		if err != nil {
			return Grant{}, err
		}
		return Grant{level, stacks}, nil
	}
	stack := stackname.OfService(service)
	if stack == "" { // the longest name is the narrowest scope
		stack = stackname.Owner(service.GetName(), stackname.Candidates(service.GetName()))
	}
	if stack == "" {
		return Grant{}, fmt.Errorf("label %s gives access to the service's stack, but the service is in none: "+
			"name it STACK_%s, or add the label %s with a list of stacks or *", Label, service.GetName(), StacksLabel)
	}
	return Grant{level, []string{stackname.Key(stack)}}, nil
}

// ParseLevel reads the value of Label.
func ParseLevel(value string) (Level, error) {
	for l := Discovery; l <= Operator; l++ {
		if l.String() == value {
			return l, nil
		}
	}
	return None, fmt.Errorf("label %s=%s must be discovery, viewer or operator", Label, value)
}

// ParseStacks reads the value of StacksLabel. It returns none for the whole swarm.
func ParseStacks(value string) ([]string, error) {
	if strings.TrimSpace(value) == "*" {
		return nil, nil
	}
	stacks := secretspec.ListOf(value)
	if len(stacks) == 0 || slices.ContainsFunc(stacks, func(s string) bool { return !stackname.Valid(s) }) {
		return nil, fmt.Errorf("label %s=%s must be * or a list of stack names, without patterns", StacksLabel, value)
	}
	return stackname.Keys(stacks), nil
}
