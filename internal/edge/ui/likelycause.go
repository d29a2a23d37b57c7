package ui

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// likelyCause describes the change behind a problem. Services and stacks number their revisions separately, so the
// pages of a stack name none of the service's.
func (v *view) likelyCause(c *skepv1.ProblemChange) cell {
	service := v.serviceNamed(c.GetService())
	revisions := history.Of(v.s, service.GetId())
	message, changes := numbered(revisions, c.GetRevision()).Message, strings.Join(c.GetChanges(), "; ")
	l := cell{text("Likely cause: ")}
	switch {
	case message != "":
		commit := v.withCommitLink(stackname.FromLabel(service.GetSpec().GetAnnotations()), strong(message))
		l, changes = slices.Concat(l, commit, cell{text(" in ")}), withoutDigests(changes, "new image")
	case v.page.Parent == "stacks":
		l = append(l, text("a change of "))
	default:
		l = append(l, text("revision "+strconv.FormatUint(c.GetRevision(), 10)+" of "))
	}
	l = append(l, v.serviceLink(c.GetService()))
	if c.GetWho() != "" {
		l = append(l, text(", by "+authorName(c.GetWho())))
	}
	return append(l, text(", "), ago(c.GetTime().AsTime()), text(": "+planfmt.ShortDigests(changes)))
}

// numbered returns the revision with a number, or the zero value.
func numbered(list []history.Revision, number uint64) history.Revision {
	if at := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == number }); at >= 0 {
		return list[at]
	}
	return history.Revision{}
}
