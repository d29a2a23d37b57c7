// Package planfmt formats deployment plans, scheduling refusals and caller identities as text, shared by the CLI and
// the web UI.
//
// Its functions keep no state.
package planfmt

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/startfirst"
	"github.com/skep-dev/skep/internal/core/warning"
)

// Line describes what happens to one object, with details in More.
type Line struct {
	Text string
	More []string
}

// Lines describes the steps of a plan that need review, and counts the unchanged objects.
func Lines(plan *skepv1.StackPlan) (lines []Line, same int) {
	for _, s := range plan.GetSteps() {
		if s.GetAction() == specdiff.PlanKeep && s.GetNote() == "" && len(s.GetWarnings()) == 0 {
			same++
			continue
		}
		line := Line{Text: fmt.Sprintf("%-7s %s %s", s.GetAction(), s.GetKind(), s.GetName())}
		if s.GetAction() == specdiff.PlanLeave && s.GetNote() == "" {
			line.Text += ": it is not in the files; --prune removes it"
		}
		if text := tasks(s); text != "" {
			line.Text += ": " + text
		}
		for _, c := range s.GetChanges() {
			line.More = append(line.More, Change(c))
		}
		for _, text := range []string{s.GetRefusal(), s.GetNote()} {
			if text != "" {
				line.More = append(line.More, text)
			}
		}
		for _, w := range warning.OfStep(s) {
			if w.Code != warning.Overlap { // which only a first release has
				line.More = append(line.More, w.String())
			}
		}
		if s.GetOverlaps() {
			line.More = append(line.More, startfirst.Notice)
		}
		line.More = append(line.More, Unplaced(s)...)
		lines = append(lines, line)
	}
	return lines, same
}

// Text returns the Lines of a plan for a terminal, without a final newline.
func Text(plan *skepv1.StackPlan) string {
	var texts []string
	lines, same := Lines(plan)
	for _, l := range lines {
		texts = append(texts, l.Text)
		for _, text := range l.More {
			texts = append(texts, strings.Repeat(" ", 10)+text)
		}
	}
	if same > 0 {
		texts = append(texts, phrase.Plural(same, "object")+" unchanged")
	}
	return strings.Join(texts, "\n")
}

// Unplaced says why no node would run the service of a step; nothing if one would.
func Unplaced(s *skepv1.PlannedStep) []string {
	var lines []string
	for _, r := range s.GetRefusals() {
		lines = append(lines, fmt.Sprintf("no node would run it: %s (%s)", r.GetReason(), phrase.Few(r.GetNodeNames())))
		lines = append(lines, Shortages(r)...)
	}
	if len(lines) > 0 && s.GetReplaced() > 0 {
		lines = append(lines, "tasks that run are not replaced until a node can take the new ones")
	}
	return lines
}

// ShortDigests abbreviates the digests of images in a text, for the rows of a table.
func ShortDigests(text string) string {
	return regexp.MustCompile(`(@sha256:[0-9a-f]{12})[0-9a-f]{52}`).ReplaceAllString(text, "$1")
}

// Refused reports whether the swarm refuses a part of a plan. Then nothing of it is done.
func Refused(plan *skepv1.StackPlan) bool {
	return slices.ContainsFunc(plan.GetSteps(), func(s *skepv1.PlannedStep) bool { return s.GetAction() == specdiff.PlanRefuse })
}

// tasks says what happens to the tasks of a service.
func tasks(s *skepv1.PlannedStep) string {
	if s.GetKind() != "service" || s.GetAction() == specdiff.PlanRefuse {
		return ""
	}
	if s.GetRunsAgain() {
		return "the job runs again"
	}
	var list []string
	for _, one := range []struct {
		n    uint32
		what string
	}{{s.GetReplaced(), "restart"}, {s.GetAdded(), "start"}, {s.GetRemoved(), "stop"}} {
		switch one.n {
		case 0:
		case 1:
			list = append(list, "1 task "+one.what+"s")
		default:
			list = append(list, fmt.Sprintf("%d tasks %s", one.n, one.what))
		}
	}
	if len(list) == 0 && s.GetAction() == specdiff.PlanUpdate {
		return "no task restarts"
	}
	switch n := s.GetCanaries(); n {
	case 0:
		return strings.Join(list, ", ")
	case 1:
		return "1 canary starts; after its promotion, " + strings.Join(list, ", ")
	default:
		return fmt.Sprintf("%d canaries start; after their promotion, %s", n, strings.Join(list, ", "))
	}
}

// Change says what a change does to one setting of a service.
func Change(c *skepv1.SettingChange) string {
	const set = "set" // placeholder for a hidden value
	switch {
	case c.GetFrom() == "" && c.GetTo() == set:
		return c.GetWhat() + " is new"
	case c.GetTo() == "" && c.GetFrom() == set:
		return c.GetWhat() + " is no longer set"
	case c.GetFrom() == "":
		return c.GetWhat() + " is set to " + c.GetTo()
	case c.GetTo() == "":
		return c.GetWhat() + " is no longer set; it was " + c.GetFrom()
	case c.GetFrom() == c.GetTo():
		return c.GetWhat() + " has another value"
	}
	return fmt.Sprintf("%s: %s → %s", c.GetWhat(), c.GetFrom(), c.GetTo())
}

// Shortages describes the resources that nodes lack and how much each node has free, in descending order.
func Shortages(r *skepv1.Refusal) []string {
	var order []string
	of := map[string][]*skepv1.Shortage{}
	for _, s := range r.GetShortages() {
		if of[s.GetWhat()] == nil {
			order = append(order, s.GetWhat())
		}
		of[s.GetWhat()] = append(of[s.GetWhat()], s)
	}
	var lines []string
	for _, what := range order {
		list := of[what]
		slices.SortStableFunc(list, func(a, b *skepv1.Shortage) int { return cmp.Compare(b.GetFree(), a.GetFree()) })
		port := strings.HasPrefix(what, "port ")
		var nodes []string
		for _, s := range list {
			name := cmp.Or(s.GetNodeName(), s.GetNodeId())
			if !port {
				name = amount(what, s.GetFree()) + " on " + name
			}
			nodes = append(nodes, name)
		}
		if port {
			lines = append(lines, fmt.Sprintf("%s is taken: %s", what, phrase.Few(nodes)))
			continue
		}
		const named = 4
		if others := len(nodes) - named; others > 1 {
			nodes = append(nodes[:named], fmt.Sprintf("no more than that on %d other nodes", others))
		}
		lines = append(lines, fmt.Sprintf("needs %s %s; free: %s", amount(what, list[0].GetWanted()), what, strings.Join(nodes, ", ")))
	}
	return lines
}

// amount formats a resource quantity in human-readable form.
func amount(what string, n int64) string {
	switch what {
	case "memory":
		return units.BytesSize(float64(n))
	case "cpu":
		return strconv.FormatFloat(float64(n)/1e9, 'g', 3, 64)
	default:
		return strconv.FormatInt(n, 10)
	}
}
