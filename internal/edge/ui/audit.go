package ui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/planfmt"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// anyOutcome is the choice that does not filter by outcome.
const anyOutcome = "any"

// auditPage shows the merged audit logs of all managers, as far as the user may read them.
func auditPage(v *view) []section {
	o := skepclient.ChangesOptions{
		Tail: pageSize, UsersOnly: true, Who: strings.TrimSpace(v.query.Get("who")), Text: strings.TrimSpace(v.query.Get("text")),
	}
	outcome := cmp.Or(v.query.Get("outcome"), anyOutcome)
	if outcome != anyOutcome {
		o.Outcome = outcome
	}
	o.Before, _ = time.Parse(time.RFC3339Nano, v.query.Get("before")) // anything else selects the newest
	found := remote[*skepclient.Changes]{
		Key: "audit " + v.query.Encode(), Every: 5 * time.Second, Wait: patiently,
		Fetch: func(ctx context.Context, c *caller) (*skepclient.Changes, error) { return c.skep.SearchChanges(ctx, o) },
	}.get(v)
	form := filter{Page: "changes", Fields: []field{
		{Name: "text", Label: "Operation or object", Type: "search", Value: o.Text},
		{Name: "who", Label: "User", Type: "search", Value: o.Who},
		{Name: "outcome", Label: "Outcome", Type: "select", Value: outcome, Options: []string{
			anyOutcome, audit.Done, audit.Failed,
			audit.Refused,
		}},
	}}.block("audit-filter")
	if e, is := found.missing("the audit logs"); is {
		return []section{card("audit-card", "", form, table{Empty: e}.block("audit"))}
	}
	t := table{
		Columns: []column{{Name: "Time"}, {"Outcome", status}, {"User", names}, {"Operation", prosaic}, {Name: "Manager"}},
		Empty:   nothing("No records", ""), Pager: v.cursorPager(""),
	}
	records := found.Value.Records
	if len(records) >= pageSize {
		t.Pager = v.cursorPager(records[0].Time.Format(time.RFC3339Nano))
	}
	states := map[string]State{audit.Done: OK, audit.Failed: Warning, audit.Refused: Down}
	for _, c := range slices.Backward(records) {
		t.add(fmt.Sprint(c.Who, " ", c.Object, " ", c.Name, " ", c.Seq), cell{when(c.Time)},
			cell{badge(cmp.Or(states[c.Outcome], Unknown), capitalized(c.Outcome))}, cell{text(model.CallerName(c.Who)), detail(text(c.From))},
			v.operation(c), cell{text(c.Node)})
	}
	out := card("audit-card", "", form, t.block("audit"))
	var missing []string
	for _, m := range found.Value.Missing {
		missing = append(missing, m.Node+" are missing: "+m.Reason)
	}
	if len(missing) > 0 {
		out.Blocks = append(out.Blocks, footnotes("audit-missing", "The records of ", missing))
	}
	return []section{out}
}

// operation describes what an audit record says was done.
func (v *view) operation(c skepclient.Change) cell {
	what := cmp.Or(v.ui.cfg.Summary(c.What), c.What)
	switch c.What { // which are not routes
	case "open link":
		what = "opened the link of"
	case "revoke link":
		what = "revoked the link of"
	case "sign in":
		what = "signed in as"
	case "sign out":
		what = "signed out"
	}
	if c.Outcome == audit.Refused && what != c.What {
		what = "would have " + what
	}
	object := text(cmp.Or(c.Name, c.Service, shortID(c.Object)))
	if strings.Contains(c.What, "/services/") || c.Service != "" && c.Name == "" {
		object = v.serviceLink(object.Text)
	}
	out := cell{text(capitalized(what) + " "), object}
	if c.DryRun {
		out = append(out, text(" "), tag("dry run"))
	}
	for i, more := range []string{c.Change, c.Reason} {
		if more != "" {
			out = append(out, expandable(fmt.Sprint("record-", c.Node, "-", c.Seq, "-", i), planfmt.ShortDigests(more)))
		}
	}
	return out
}
