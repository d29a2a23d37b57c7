package ui

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// maxChanges is the number of changed settings that a table of revisions shows for each.
const maxChanges = 6

// diffLine shows a setting's old and new value.
func diffLine(what, from, to string) span {
	const hidden = "set" // stands for a value that may be a password
	out := cell{text(what + " ")}
	switch {
	case from == to:
		return line(append(out, dim("changed"))...)
	case from == "" && to == hidden:
		return line(append(out, span{Kind: "added", Text: "added"})...)
	case to == "" && from == hidden:
		return line(append(out, dim("removed"))...)
	}
	if from != "" {
		out = append(out, span{Kind: "removed", Text: planfmt.ShortDigests(from)})
	}
	if from != "" && to != "" {
		out = append(out, text(" → "))
	}
	if to != "" {
		out = append(out, span{Kind: "added", Text: planfmt.ShortDigests(to)})
	}
	return line(out...)
}

func (v *view) diff(from, to *api.ServiceSpec) (lines cell) {
	for _, d := range history.Changes(v.s, from, to) {
		lines = append(lines, diffLine(d.What, d.From, d.To))
	}
	for _, d := range versions.Changes(v.s, from, to) {
		lines = append(lines, diffLine(d.GetWhat(), d.GetFrom(), d.GetTo()))
	}
	return lines
}

func revisionColumns() []column {
	return []column{{Name: "Revision"}, {"Changed", names}, {"Changes", prosaic}, {"Actions", buttons}}
}

// author shows when and by whom a revision was made, and its message.
func author(at span, who, message string) cell {
	out := cell{at}
	for _, line := range []string{model.CallerName(who), message} {
		if line != "" {
			out = append(out, detail(text(line)))
		}
	}
	return out
}

func (v *view) revisionsCard(s *api.Service) section {
	name, list := model.NameOf(s), history.Of(v.s, s.GetId())
	current := history.Current(s, list)
	t := table{Columns: revisionColumns(), Empty: nothing("No revisions", "The history starts with the next change.")}
	for i, r := range list {
		n := strconv.FormatUint(r.Number, 10)
		first, changes, action := cell{text(n)}, cell{dim("Oldest retained revision")}, cell{}
		switch {
		case i+1 < len(list):
			if changes = v.diff(list[i+1].Spec, r.Spec); len(changes) > maxChanges {
				all := address("compare", "name", name, "from", strconv.FormatUint(list[i+1].Number, 10), "to", n)
				changes = append(changes[:maxChanges:maxChanges], line(link(countMore(len(changes)-maxChanges), all)))
			}
		case r.Number == 1:
			changes = cell{dim("Created")}
		}
		if i == current {
			first = append(first, text(" "), tag("current"))
		} else {
			action = cell{v.button("back", "service", name, "revision", n)}
		}
		if r.Restores {
			changes = append(cell{detail(text("Rollback"))}, changes...)
		}
		if r.Incomplete {
			first = append(first, text(" "), tag("incomplete"))
		}
		t.add(n, first, author(whenStamp(r.At), r.Who, r.Message), changes, action)
	}
	out := card("revisions-card", "Revisions", t.block("revisions"))
	if len(list) > 1 {
		out.More = link("Compare revisions", address("compare", "name", name))
	}
	return out
}

// comparePage compares two revisions of a service, by default the newest two.
func comparePage(v *view) []section {
	s := v.serviceNamed(v.name())
	if s == nil {
		return v.notFound("service")
	}
	list := history.Of(v.s, s.GetId())
	var numbers []string
	for _, r := range list {
		numbers = append(numbers, strconv.FormatUint(r.Number, 10))
	}
	choose := func(key, label string, otherwise int) (field, int) {
		f := field{Name: key, Label: label, Type: "select", Value: v.query.Get(key), Options: numbers}
		if f.Value == "" && len(list) > 0 {
			f.Value = numbers[min(otherwise, len(list)-1)]
		}
		return f, slices.Index(numbers, f.Value)
	}
	fromField, from := choose("from", "From revision", 1)
	toField, to := choose("to", "To revision", 0)
	t := table{
		Columns: []column{{"Changed settings", prosaic}},
		Empty:   nothing("These revisions are no longer in the history", fmt.Sprintf("A service keeps its last %d.", history.Kept)),
	}
	if from >= 0 && to >= 0 {
		t.Empty = nothing("The revisions are the same", "")
		for _, l := range v.diff(list[from].Spec, list[to].Spec) {
			t.add(l.Children[0].Text, cell{l})
		}
	}
	form := filter{Page: "compare", Fields: []field{{Name: "name", Type: "hidden", Value: v.name()}, fromField, toField}}
	out := card("comparison-card", "Compare revisions", form.block("compare-form"), t.block("comparison"))
	out.More = link("Back to the service", address("service", "name", v.name()))
	return []section{out}
}
