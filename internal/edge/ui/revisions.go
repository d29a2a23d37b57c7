package ui

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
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

// digestChange matches a change of an image's digest, with the names of both images.
var digestChange = regexp.MustCompile(`image (\S*)sha256:\w+ → (\S*)sha256:\w+`)

// withoutDigests replaces each change between two digests of one image in a text.
func withoutDigests(text, replacement string) string {
	return digestChange.ReplaceAllStringFunc(text, func(change string) string {
		if names := digestChange.FindStringSubmatch(change); names[1] != names[2] {
			return change
		}
		return replacement
	})
}

// revisionMessage returns the commit or the message of a revision, or "".
func revisionMessage(message, who string) string {
	if message == "" && who == history.AutomaticRollback {
		return history.RollbackMessage
	}
	return message
}

// revisionLine shows a change of a revision, after a prefix. The revision's message, if any, says more than digests do.
func revisionLine(prefix string, c *skepv1.SettingChange, message string) span {
	short := "new image"
	if message == history.RollbackMessage {
		short = "earlier image"
	}
	if message != "" && withoutDigests(c.GetWhat()+" "+c.GetFrom()+" → "+c.GetTo(), short) == short {
		return line(text(prefix + short))
	}
	return diffLine(prefix+c.GetWhat(), c.GetFrom(), c.GetTo())
}

// diff shows the changes between two specs. message is that of revisionLine.
func (v *view) diff(from, to *api.ServiceSpec, message string) (lines cell) {
	for _, c := range releases.DifferFor(v.readsValues())(v.s, from, to) {
		lines = append(lines, revisionLine("", c, message))
	}
	return lines
}

func revisionColumns() []column {
	return []column{{"Revision", names}, {"Changes", prosaic}, {"Actions", buttons}}
}

// revisionName names a revision by its commit or message, and then by its number, author and time. It belongs in a
// table's first column, which keeps its details at every width.
func revisionName(number, message, who string, at span, tags []string) cell {
	out, details := cell{strong("Revision " + number)}, []span{}
	if message == history.RollbackMessage {
		message = "Rollback"
	}
	if message != "" {
		out, details = cell{strong(message)}, []span{text("Revision " + number)}
	}
	for _, name := range tags {
		out = append(out, text(" "), tag(name))
	}
	if who != "" {
		details = append(details, text("by "+authorName(who)))
	}
	return append(out, detail(joined(", ", append(details, at))...))
}

// authorName returns the name of a caller. A stack's git job is "git", as in the list of deployments.
func authorName(who string) string {
	if strings.HasPrefix(who, "task "+model.GitJobPrefix) {
		return "git"
	}
	return model.CallerName(who)
}

// stackAuthor returns who has made a revision of a stack, or has asked its git job for it.
func (v *view) stackAuthor(r history.StackRevision) string {
	if len(r.Specs) == 0 {
		return r.Who
	}
	return deployments.AuthorOf(v.s, history.Revision{Spec: r.Specs[0], At: r.At, Who: r.Who})
}

// author shows when and by whom something was done.
func author(at span, who string) cell {
	if who == "" {
		return cell{at}
	}
	return cell{at, detail(text(authorName(who)))}
}

func (v *view) revisionsCard(s *api.Service) section {
	name, list := model.NameOf(s), history.Of(v.s, s.GetId())
	current := history.Current(s, list)
	t := table{Columns: revisionColumns(), Empty: nothing("No revisions", "The history starts with the next change.")}
	for i, r := range list {
		n, message := strconv.FormatUint(r.Number, 10), revisionMessage(r.Message, r.Who)
		tags, changes, action := []string{}, cell{dim("Oldest retained revision")}, cell{}
		switch {
		case i+1 < len(list):
			changes = v.diff(list[i+1].Spec, r.Spec, message)
			if len(changes) > maxChanges {
				all := address("compare", "name", name, "from", strconv.FormatUint(list[i+1].Number, 10), "to", n)
				changes = append(changes[:maxChanges:maxChanges], line(link(countMore(len(changes)-maxChanges), all)))
			}
		case r.Number == 1:
			changes = cell{dim("Created")}
		}
		if i == current {
			tags = append(tags, "current")
		} else {
			action = cell{v.returnButton("service", rollback.Advice{Name: name, Revision: r.Number})}
		}
		if r.Restores && message != history.RollbackMessage {
			changes = append(cell{detail(text("Rollback"))}, changes...)
		}
		if r.Incomplete {
			tags = append(tags, "incomplete")
		}
		if r.Unstable {
			tags = append(tags, "unstable")
		}
		t.add(n, revisionName(n, message, deployments.AuthorOf(v.s, r), whenStamp(r.At), tags), changes, action)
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
		for _, l := range v.diff(list[from].Spec, list[to].Spec, "") {
			t.add(l.Children[0].Text, cell{l})
		}
	}
	form := filter{Page: "compare", Fields: []field{{Name: "name", Type: "hidden", Value: v.name()}, fromField, toField}}
	out := card("comparison-card", "Compare revisions", form.block("compare-form"), t.block("comparison"))
	out.More = link("Back to the service", address("service", "name", v.name()))
	return []section{out}
}
