package ui

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// openProblems is the number of problems that are shown without a click.
const openProblems = 5

// problem is a problem of the health model, with the links and actions that help to resolve it.
type problem struct {
	Key          string // stays the same as long as the problem does
	State        State
	Title, Cause cell
	Consequences []cell
	Lines        []cell
	Command      string
	Toolbar      toolbar
}

// problemList returns the block that lists problems.
func (v *view) problemList(id string, details []*skepv1.Problem) block {
	var list []problem
	var order strings.Builder
	offered := map[string]bool{}
	for i, p := range details {
		change := p.GetChange()
		if slices.ContainsFunc(details[:i], func(o *skepv1.Problem) bool { return o.GetChange().GetService() == change.GetService() }) {
			change = nil // it is offered once
		}
		list = append(list, v.problem(p, change, offered))
		order.WriteString(list[len(list)-1].Key + "\n")
	}
	n := min(len(list), openProblems)
	return block{ID: id, Template: "problems", Data: struct{ Open, More []problem }{list[:n], list[n:]}, Order: order.String()}
}

// problemsOf returns a card with the problems that concern an object, directly or by their consequences.
func (v *view) problemsOf(concerns func(p *skepv1.Problem) bool) section {
	var list []*skepv1.Problem
	for _, p := range v.overview.GetDetails() {
		if concerns(p) || slices.ContainsFunc(p.GetConsequences(), concerns) {
			list = append(list, p)
		}
	}
	if len(list) == 0 {
		return card("health", "")
	}
	return card("health", "Problems", v.problemList("problems", list))
}

// ofServices matches the problems of some services.
func ofServices(services ...string) func(*skepv1.Problem) bool {
	return func(p *skepv1.Problem) bool {
		return p.GetKind() == health.OfServices && slices.ContainsFunc(p.GetNames(), func(n string) bool { return slices.Contains(services, n) })
	}
}

// nodesOf returns the nodes that a problem names, as "NAME" or "NAME (ID)".
func (v *view) nodesOf(p *skepv1.Problem) (list []*api.Node) {
	if p.GetKind() != health.OfNodes && p.GetKind() != health.OfManagers {
		return nil
	}
	for _, name := range p.GetNames() {
		name, id, _ := strings.Cut(strings.TrimSuffix(name, ")"), " (")
		if n := v.s.Node(id); n != nil {
			list = append(list, n)
		} else {
			list = slices.AppendSeq(list, v.s.NodesByHostname(name))
		}
	}
	return list
}

// splitLog separates the error of a task from the log lines that it ends with.
func splitLog(failure string) (sentence, log string) {
	sentence = lifecycle.WithoutLog(failure)
	_, log, _ = strings.Cut(strings.TrimPrefix(failure, sentence), ": ")
	return sentence, log
}

// quotedTask returns the error of the task whose log lines are in a text about a problem, or "".
func (v *view) quotedTask(p *skepv1.Problem, text string) (failure string) {
	longest := 0
	for _, name := range p.GetNames() {
		services := slices.Collect(v.s.ServicesOfStack(strings.TrimPrefix(name, model.GitJobPrefix)))
		for _, s := range append(services, v.serviceNamed(name)) {
			for t := range v.s.TasksByService(s.GetId()) {
				err := t.GetStatus().GetErr()
				if quote := err[len(lifecycle.WithoutLog(err)):]; len(quote) > longest && strings.Contains(text, quote) {
					failure, longest = err, len(quote)
				}
			}
		}
	}
	return failure
}

// textOf returns what a problem says, without its consequences and remedies.
func (v *view) textOf(p *skepv1.Problem) string {
	return cmp.Or(v.withoutError(p), p.GetSummary(), p.GetCause(), p.GetText())
}

// describe formats a text about a problem. The log lines of a task follow it.
func (v *view) describe(p *skepv1.Problem, text string, have shortcuts) cell {
	failure := v.quotedTask(p, text)
	sentence, log := splitLog(failure)
	if log == "" {
		return v.linked(p, have.apply(text))
	}
	return append(v.linked(p, have.apply(strings.Replace(text, failure[len(sentence):], "", 1))), output(log))
}

// withoutTitle returns a text about a problem without a beginning that repeats its subject or its headline.
func withoutTitle(p *skepv1.Problem, text string) string {
	subject, headline := p.GetSubject(), p.GetHeadline()
	for _, title := range []string{subject + ": " + headline, subject + " is " + headline, subject + " are " + headline, headline, subject} {
		for _, separator := range []string{": ", "; ", ". ", ", "} {
			if rest, isRepeated := strings.CutPrefix(text+separator, title+separator); isRepeated {
				return strings.TrimSuffix(rest, separator)
			}
		}
	}
	return text
}

// title formats the subject and the headline of a problem.
func (v *view) title(p *skepv1.Problem) cell {
	if p.GetSubject() == problemcode.WholeSwarm {
		return v.linked(p, p.GetHeadline())
	}
	return v.linked(p, p.GetSubject()+": "+p.GetHeadline())
}

// linked formats a sentence about a problem, with links to its objects instead of their IDs.
func (v *view) linked(p *skepv1.Problem, sentence string) cell {
	var links []span
	for _, n := range v.nodesOf(p) {
		sentence = strings.ReplaceAll(sentence, " ("+n.GetId()+")", "")
		links = append(links, v.nodeLink(n.GetId(), ""))
	}
	if p.GetKind() == health.OfServices {
		for _, name := range p.GetNames() {
			links = append(links, v.serviceLink(name))
		}
	}
	return prose(capitalized(sentence), links...)
}

// remedyLines returns a line for each remedy of a problem.
func remedyLines(p *skepv1.Problem, have shortcuts) (lines cell) {
	for _, r := range p.GetRemedies() {
		lines = append(lines, line(prose("• "+have.apply(r.GetText())+".")...))
	}
	return lines
}

func sinceLine(at time.Time) cell {
	return cell{text("Since "), when(at), text(" ("), ago(at), text(")")}
}

// problem presents a problem, and the change c that caused it unless that is nil.
func (v *view) problem(p *skepv1.Problem, c *skepv1.ProblemChange, offered map[string]bool) problem {
	o := v.offerFor(p, c, offered)
	out := problem{
		Key: p.GetCode() + " " + strings.Join(p.GetNames(), " "), State: severity(p.GetSeverity()),
		Title: v.title(p), Cause: v.describe(p, withoutTitle(p, v.textOf(p)), o.shortcuts), Toolbar: v.toolbarOf(p, o),
	}
	if o.shortcuts.labelOf(p.GetCommand()) == "" {
		out.Command = p.GetCommand()
	}
	for _, c := range p.GetConsequences() {
		out.Consequences = append(out.Consequences, append(v.describe(c, v.textOf(c), o.shortcuts), remedyLines(c, o.shortcuts)...))
	}
	if len(p.GetRemedies()) > 0 {
		out.Lines = append(out.Lines, remedyLines(p, o.shortcuts))
	}
	if p.GetSince() != nil {
		out.Lines = append(out.Lines, sinceLine(p.GetSince().AsTime()))
	}
	if c != nil {
		out.Lines = append(out.Lines, v.likelyCause(c))
	}
	out.Lines = append(out.Lines, o.lines...)
	return out
}

// ofNode matches the problems of a node.
func (v *view) ofNode(n *api.Node) func(*skepv1.Problem) bool {
	return func(p *skepv1.Problem) bool {
		return slices.ContainsFunc(v.nodesOf(p), func(other *api.Node) bool { return other.GetId() == n.GetId() })
	}
}
