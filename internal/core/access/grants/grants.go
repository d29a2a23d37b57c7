// Package grants defines what an admin can grant to the operators of one stack: a host path, a network or a volume by
// its exact name, the backups of another stack, and the default capabilities. It validates, compares and formats
// grants, and keeps no state.
//
// Package swarmpolicy stores them, package teams selects those of a service, and admission control applies them.
package grants

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// The kinds of grants, as `skep allow` and policy files name them.
const (
	Mount               = "mount"
	Network             = "network"
	Volume              = "volume"
	Backups             = "backups"
	DefaultCapabilities = "default-capabilities"
)

// Kinds returns all kinds of grants.
func Kinds() []string { return []string{Mount, Network, Volume, Backups, DefaultCapabilities} }

const readOnlySuffix = ":ro"

// New returns a grant as users write it, without validating it. The argument of a mount may end in :ro or :rw.
func New(stack, kind, argument string) *skepv1.StackGrant {
	g := &skepv1.StackGrant{Stack: stack, Kind: kind, Name: argument}
	if kind == Mount {
		g.Name, g.ReadOnly = strings.CutSuffix(argument, readOnlySuffix)
		if !g.GetReadOnly() {
			g.Name = strings.TrimSuffix(argument, ":rw")
		}
	}
	return g
}

// Argument returns the argument from which New makes a grant.
func Argument(g *skepv1.StackGrant) string {
	if g.GetReadOnly() {
		return g.GetName() + readOnlySuffix
	}
	return g.GetName()
}

// Describe names what a grant allows, as in "mount /srv/media:ro".
func Describe(g *skepv1.StackGrant) string { return strings.TrimSpace(g.GetKind() + " " + Argument(g)) }

// Command returns the command that adds a grant. It is quoted for a shell, because a repository chooses the name.
func Command(g *skepv1.StackGrant) string {
	words := []string{"skep", "allow", g.GetKind(), Argument(g), "--stack", g.GetStack()}
	return printable.Command(slices.DeleteFunc(words, func(word string) bool { return word == "" })...)
}

// Same reports whether two grants are for the same stack and object. They may differ in write access.
func Same(a, b *skepv1.StackGrant) bool {
	return stackname.Same(a.GetStack(), b.GetStack()) && isFor(a, b.GetKind(), b.GetName())
}

// isFor reports whether a grant names an object. Only the names of networks and stacks ignore case, as the store does.
func isFor(g *skepv1.StackGrant, kind, name string) bool {
	return g.GetKind() == kind && (g.GetName() == name || (kind == Network || kind == Backups) && strings.EqualFold(g.GetName(), name))
}

// List is a list of grants.
type List []*skepv1.StackGrant

// Has reports whether the list has a grant for an object, even a read-only one.
func (l List) Has(kind, name string) bool {
	return slices.ContainsFunc(l, func(g *skepv1.StackGrant) bool { return isFor(g, kind, name) })
}

// Covers reports whether the list allows all that a grant does. It does not compare stacks.
func (l List) Covers(wanted *skepv1.StackGrant) bool {
	return slices.ContainsFunc(l, func(g *skepv1.StackGrant) bool {
		return isFor(g, wanted.GetKind(), wanted.GetName()) && (wanted.GetReadOnly() || !g.GetReadOnly())
	})
}

// Where returns a new list with the grants that keep selects.
func (l List) Where(keep func(*skepv1.StackGrant) bool) List {
	return slices.DeleteFunc(slices.Clone(l), func(g *skepv1.StackGrant) bool { return !keep(g) })
}

// With returns a new list with more grants. Of two for the same path, it keeps the writable one.
func (l List) With(more ...*skepv1.StackGrant) List {
	l = slices.Clone(l)
	for _, g := range more {
		if i := slices.IndexFunc(l, func(has *skepv1.StackGrant) bool { return Same(has, g) }); i < 0 {
			l = append(l, g)
		} else if !g.GetReadOnly() {
			l[i] = g
		}
	}
	return l
}

// Commands returns the commands that add the grants, as part of a sentence.
func (l List) Commands() string {
	var commands []string
	for _, g := range l {
		commands = append(commands, "`"+Command(g)+"`")
	}
	return strings.Join(commands, " and ")
}

// Missing returns the grants that the steps of a plan lack, each once. The RPC ChangeStackGrants adds them.
func Missing(steps []*skepv1.PlannedStep) (missing List) {
	for _, step := range steps {
		missing = missing.With(step.GetMissingGrants()...)
	}
	return missing
}
