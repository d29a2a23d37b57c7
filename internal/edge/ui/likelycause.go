package ui

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// addLikelyCause adds the change behind a problem, and the button that undoes it. Services and stacks number their
// revisions separately, so a stack's page names only those of the stack.
func (v *view) addLikelyCause(p *problem, c *skepv1.ProblemChange) {
	revisions := history.Of(v.s, v.serviceNamed(c.GetService()).GetId())
	message, changes := numbered(revisions, c.GetRevision()).Message, strings.Join(c.GetChanges(), "; ")
	l := cell{text("Likely cause: ")}
	switch {
	case message != "":
		l, changes = append(l, strong(message), text(" in ")), withoutDigests(changes, "new image")
	case v.page.ID == "stack":
		l = append(l, text("a change of "))
	default:
		l = append(l, text("revision "+strconv.FormatUint(c.GetRevision(), 10)+" of "))
	}
	l = append(l, v.serviceLink(c.GetService()))
	if c.GetWho() != "" {
		l = append(l, text(", by "+authorName(c.GetWho())))
	}
	p.Lines = append(p.Lines, append(l, text(", "), ago(c.GetTime().AsTime()), text(": "+planfmt.ShortDigests(changes))))
	if c.GetRollbackTo() == 0 {
		return
	}
	to := strconv.FormatUint(c.GetRollbackTo(), 10)
	back := v.button("back", "service", c.GetService(), "revision", to)
	if v.page.ID != "stack" {
		p.Toolbar = append(p.Toolbar, back.as("Roll back to revision "+to, "problem"))
	} else if n := v.stackRevisionWith(numbered(revisions, c.GetRollbackTo()).Spec); n != "" {
		back = v.button("stackback", "stack", v.name(), "revision", n)
		p.Toolbar = append(p.Toolbar, back.as("Roll back to revision "+n, c.GetService()))
	} else {
		p.Toolbar = append(p.Toolbar, back.as("Roll back "+c.GetService(), "problem"))
	}
}

// numbered returns the revision with a number, or the zero value.
func numbered(list []history.Revision, number uint64) history.Revision {
	if at := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == number }); at >= 0 {
		return list[at]
	}
	return history.Revision{}
}

// stackRevisionWith returns the number of the newest complete revision of the page's stack that has a service's spec,
// or "".
func (v *view) stackRevisionWith(spec *api.ServiceSpec) string {
	isSame := func(other *api.ServiceSpec) bool { return spec != nil && history.Same(spec, other) }
	for _, r := range history.OfStack(v.s, v.name()) {
		if !r.Incomplete && slices.ContainsFunc(r.Specs, isSame) {
			return strconv.FormatUint(r.Number, 10)
		}
	}
	return ""
}
