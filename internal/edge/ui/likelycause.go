package ui

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// addLikelyCause adds the change behind a problem, and the button that undoes it. Services and stacks number their
// revisions separately, so a stack's page names none of the service's.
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
	form, label := []string{"service", c.GetService(), "revision", to}, "Roll back to revision "+to
	if c.GetRollbackSecrets() {
		form = append(form, secretsField, "on")
	}
	if v.page.ID == "stack" {
		label = "Roll back " + c.GetService()
	}
	p.Toolbar = append(p.Toolbar, v.button("back", form...).as(label, "problem"))
}

// numbered returns the revision with a number, or the zero value.
func numbered(list []history.Revision, number uint64) history.Revision {
	if at := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == number }); at >= 0 {
		return list[at]
	}
	return history.Revision{}
}
