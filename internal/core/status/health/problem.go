package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

const (
	// MaxNamed bounds the nodes or services that one problem names.
	MaxNamed = 8
	// maxGroups bounds the problems of one type.
	maxGroups = 20
)

// The severities of problems.
const (
	Outage   = skepv1.Severity_SEVERITY_DOWN
	Impaired = skepv1.Severity_SEVERITY_SHORT
	Soon     = skepv1.Severity_SEVERITY_SOON
)

// The kinds of objects that have problems. A problem of the kind OfServices that is more severe than Soon makes
// the services that it names degraded.
const (
	OfSwarm    = "swarm"
	OfManagers = "manager"
	OfNodes    = "node"
	OfServices = "service"
)

// Type is what all problems with one code have in common.
type Type struct {
	Code     string
	Severity skepv1.Severity
	Kind     string
}

// Plain returns a list with one problem that has no names. Its headline identifies it in notifications (see
// problemcode.Key), so rewording one announces the problem again.
func (t Type) Plain(headline, detail string) []*skepv1.Problem {
	return []*skepv1.Problem{{Code: t.Code, Severity: t.Severity, Kind: t.Kind, Headline: headline, Text: headline + ": " + detail}}
}

// texts returns the texts of problems.
func texts(problems []*skepv1.Problem) (list []string) {
	for _, p := range problems {
		list = append(list, p.GetText())
	}
	return list
}

// entitle gives problems a subject and a headline, unless they have their own. It needs all of their names.
func entitle(problems []*skepv1.Problem) []*skepv1.Problem {
	if len(problems) == 0 {
		return problems
	}
	headlines := problemcode.Headlines()
	for _, p := range problems {
		p.Subject, p.Headline = cmp.Or(p.GetSubject(), subjectOf(p)), cmp.Or(p.GetHeadline(), headlines[p.GetCode()])
	}
	return problems
}

// subjectOf names the objects of a problem.
func subjectOf(p *skepv1.Problem) string {
	names := slices.Clone(p.GetNames())
	switch {
	case len(names) == 0:
		return problemcode.WholeSwarm
	case p.GetCode() == problemcode.NotifyFailing:
		return subject("notification target", names)
	case p.GetKind() == OfSwarm:
		return subject("stack", names)
	case p.GetKind() != OfServices:
		return listed(p.GetKind(), names)
	}
	if stack, isGitJob := strings.CutPrefix(names[0], model.GitJobPrefix); isGitJob && len(names) == 1 {
		return "stack " + stack
	}
	return subject("service", names)
}

// Groups collects the names of the objects that have the same problem. The zero value is ready to use.
type Groups struct {
	order []string
	names map[string][]string
	since map[string]time.Time
}

// Add records that an object has the problem with a key, since a time that is zero if unknown.
func (g *Groups) Add(key, name string, since time.Time) {
	if g.names == nil {
		g.names, g.since = map[string][]string{}, map[string]time.Time{}
	}
	names := g.names[key]
	if len(names) == 0 {
		g.order = append(g.order, key)
	}
	if len(names) == 0 || names[len(names)-1] != name {
		g.names[key] = append(names, name)
	}
	g.since[key] = model.Earlier(g.since[key], since)
}

// all yields the key and the sorted names of each group, the largest first.
func (g *Groups) all(yield func(key string, names []string) bool) {
	slices.SortStableFunc(g.order, func(a, b string) int { return cmp.Compare(len(g.names[b]), len(g.names[a])) })
	for _, key := range g.order {
		slices.Sort(g.names[key])
		if !yield(key, slices.Compact(g.names[key])) {
			return
		}
	}
}

// Each calls f for the maxGroups largest groups, and returns the number of groups omitted.
func (g *Groups) Each(f func(key string, names []string)) (left int) {
	shown := 0
	for key, names := range g.all {
		if shown == maxGroups {
			break
		}
		f(key, names)
		shown++
	}
	return len(g.order) - shown
}

// Problems returns one problem for each group. The function describe sets its text and command.
func (g *Groups) Problems(t Type, describe func(key string, names []string) *skepv1.Problem) []*skepv1.Problem {
	var list []*skepv1.Problem
	for key, names := range g.all {
		p := describe(key, names)
		p.Code, p.Severity, p.Kind, p.Names, p.Since = t.Code, t.Severity, t.Kind, names, stamp(g.since[key])
		list = append(list, p)
	}
	return list
}

// shorten keeps the first maxGroups problems of each type, and replaces the others by one that names their objects.
// Sources must not omit problems themselves, because the health of services and notifications depend on all of them.
func (e *evaluation) shorten(all []*skepv1.Problem) (list []*skepv1.Problem) {
	counts, summaries := map[Type]int{}, map[Type]*skepv1.Problem{}
	for _, p := range all {
		t := Type{p.GetCode(), p.GetSeverity(), p.GetKind()}
		counts[t]++
		if counts[t] <= maxGroups {
			list = append(list, p)
			continue
		}
		if summaries[t] == nil {
			summaries[t] = &skepv1.Problem{Code: t.Code, Severity: t.Severity, Kind: t.Kind}
			list, e.needs[summaries[t]] = append(list, summaries[t]), e.needs[p]
		}
		if e.needs[p] != e.needs[summaries[t]] {
			delete(e.needs, summaries[t])
		}
		summaries[t].Names = append(summaries[t].Names, p.GetNames()...)
	}
	for t, p := range summaries {
		p.Headline = fmt.Sprintf("%d more of the type %s", counts[t]-maxGroups, t.Code)
		p.Text = p.GetHeadline()
		slices.Sort(p.GetNames())
		p.Names = slices.Compact(p.GetNames())
		if len(p.GetNames()) > 0 {
			p.Text += ": " + FewOf(p.GetNames())
		}
		p.Subject = subjectOf(p)
	}
	return list
}

// FewOf sorts names in place and lists the first MaxNamed, followed by a count of the rest.
func FewOf(names []string) string {
	slices.Sort(names)
	return phrase.First(MaxNamed, names)
}

// subject names one object, as in "service web", or several, as in "2 services (db, web)".
func subject(noun string, names []string) string {
	if len(names) == 1 {
		return noun + " " + names[0]
	}
	return fmt.Sprintf("%s (%s)", phrase.Plural(len(names), noun), FewOf(names))
}

// listed is like subject, for names that contain parentheses, as in "nodes a (ID), b (ID)".
func listed(noun string, names []string) string {
	return noun + pick(len(names), " ", "s ") + FewOf(names)
}

// withCommand sets the command of problems, and returns them.
func withCommand(command string, list []*skepv1.Problem) []*skepv1.Problem {
	for _, p := range list {
		p.Command = command
	}
	return list
}

// attach adds problems to the consequences of a cause, and to its text.
func attach(cause *skepv1.Problem, consequences []*skepv1.Problem) {
	cause.Cause = cmp.Or(cause.GetCause(), cause.GetText())
	for _, c := range entitle(consequences) {
		c.Cause = cmp.Or(c.GetCause(), c.GetText())
		joint := "; "
		if len(cause.GetConsequences()) == 0 {
			joint = "; as a result, "
		}
		c.Names = c.GetNames()[:min(len(c.GetNames()), MaxNamed)]
		cause.Text += joint + c.GetText()
		cause.Severity = min(cause.GetSeverity(), c.GetSeverity())
		cause.Command = cmp.Or(cause.GetCommand(), c.GetCommand())
		cause.Consequences = append(cause.Consequences, c)
	}
}
