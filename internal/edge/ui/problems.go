package ui

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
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

// describe formats the text of a problem. The log lines of a task follow it.
func (v *view) describe(p *skepv1.Problem) cell {
	text := cmp.Or(v.withoutError(p), p.GetSummary(), p.GetCause(), p.GetText())
	failure := v.quotedTask(p, text)
	sentence, log := splitLog(failure)
	if log == "" {
		return v.linked(p, text)
	}
	return append(v.linked(p, strings.Replace(text, failure[len(sentence):], "", 1)), output(log))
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
func remedyLines(p *skepv1.Problem) (lines cell) {
	for _, r := range p.GetRemedies() {
		lines = append(lines, line(prose("• "+r.GetText()+".")...))
	}
	return lines
}

func sinceLine(at time.Time) cell {
	return cell{text("Since "), when(at), text(" ("), ago(at), text(")")}
}

// problem presents a problem, and the change c that caused it unless that is nil.
func (v *view) problem(p *skepv1.Problem, c *skepv1.ProblemChange, offered map[string]bool) problem {
	out := problem{
		Key: p.GetCode() + " " + strings.Join(p.GetNames(), " "), State: severity(p.GetSeverity()),
		Title: v.title(p), Cause: v.describe(p), Command: p.GetCommand(),
	}
	if len(p.GetRemedies()) > 0 {
		out.Lines = append(out.Lines, remedyLines(p))
	}
	if p.GetSince() != nil {
		out.Lines = append(out.Lines, sinceLine(p.GetSince().AsTime()))
	}
	out.Toolbar = v.deploymentButtons(p)
	stack, _ := v.deploymentOf(p)
	isOfDeployment := stack != "" || len(out.Toolbar) > 0
	if c != nil {
		out.Lines = append(out.Lines, v.likelyCause(c))
	}
	hasStepForStack := stack != "" || v.main.Button != nil && v.main.Button.Action == "stackback"
	if c.GetRollbackTo() != 0 && !hasStepForStack {
		back := v.returnButton("service", adviceOf(c))
		out.Toolbar = append(out.Toolbar, back.as(back.Button.Label, "problem"))
	}
	nodes := v.nodesOf(p)
	if len(nodes) == 1 && v.page.ID != "node" {
		out.Toolbar = append(out.Toolbar, linkButton("View node", v.nodeLink(nodes[0].GetId(), "").Href))
	}
	names := p.GetNames()
	isOfService := len(names) == 1 && p.GetKind() == health.OfServices && v.serviceNamed(names[0]) != nil
	if isOfService && !isOfDeployment && v.page.ID != "service" {
		out.Toolbar = append(out.Toolbar,
			linkButton("View service", address("service", "name", names[0])), linkButton("Logs", address("logs", "name", names[0])))
	}
	for _, c := range p.GetConsequences() {
		out.Consequences = append(out.Consequences, append(v.describe(c), remedyLines(c)...))
	}
	for _, c := range append([]*skepv1.Problem{p}, p.GetConsequences()...) {
		for _, r := range c.GetRemedies() {
			if remedy.Ends(r, skepv1.RemedyStep_RESTORE) {
				v.offerRestore(&out, r, offered)
			}
		}
	}
	if p.GetCode() != problemcode.GitServiceLeft { // its choices belong together
		out.Toolbar = v.besideMain(out.Toolbar)
	}
	return out
}

// offerRestore adds the backup that a remedy restores, and a button for its first command if the web UI has that. offered
// holds the slots and nodes that have been offered already.
func (v *view) offerRestore(p *problem, r *skepv1.Remedy, offered map[string]bool) {
	source := r.GetSteps()[len(r.GetSteps())-1].GetSlot()
	record, slot := transfers.Record(v.s, source), volumes.SlotName(source)
	if record == nil || offered[slot] {
		return
	}
	good := backups.LastKnown(v.s, record).GetGood()
	if good == nil {
		return
	}
	offered[slot] = true
	p.Lines = append(p.Lines, cell{
		text("Latest backup of "), link(volumeName(record), address("volume", "name", slot)), text(": "),
		whenStamp(good.GetStartedAt()), text(" ("), ago(good.GetStartedAt().AsTime()), text(")"),
	})
	next := r.GetSteps()[slices.IndexFunc(r.GetSteps(), func(st *skepv1.RemedyStep) bool { return st.GetCommand() != "" })]
	switch n := v.s.Node(next.GetNodeId()); {
	case next.GetAction() == skepv1.RemedyStep_RESTORE:
		p.Toolbar = append(p.Toolbar, v.button("restore", "volume", slot).as("Restore "+volumeName(record), "problem"))
	case next.GetAction() == skepv1.RemedyStep_REMOVE_NODE && n != nil && n.GetRole() == api.NodeRole_WORKER && !offered[n.GetId()]:
		offered[n.GetId()] = true
		p.Toolbar = append(p.Toolbar, v.button("removenode", "node", n.GetId()).as("Remove "+model.NodeName(n), "problem"))
	}
}

// ofNode matches the problems of a node.
func (v *view) ofNode(n *api.Node) func(*skepv1.Problem) bool {
	return func(p *skepv1.Problem) bool {
		return slices.ContainsFunc(v.nodesOf(p), func(other *api.Node) bool { return other.GetId() == n.GetId() })
	}
}
