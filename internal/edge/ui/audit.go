package ui

import (
	"cmp"
	"slices"
	"strings"
	"time"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/planfmt"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// maxAuditEntries bounds the page of changes.
const maxAuditEntries = 200

// oneCall is the maximum time between a call's audit record and the revision that it created, which are
// written by different hosts.
const oneCall = 5 * time.Second

// auditEntry is an audit entry: an operation that was performed, failed or was denied.
type auditEntry struct {
	At        time.Time
	Who, From string
	// Text describes the operation on Object, a service's name if Service is set. What lists the changed settings.
	Text, Object string
	Service      bool
	What         []string
	// Failed is the outcome and reason if the operation did not succeed.
	Failed string
	// Node is the manager that was asked.
	Node string
}

// auditEntries holds the newest entries from the audit logs of all managers and the history of services.
type auditEntries struct {
	List   []auditEntry
	Silent []skepclient.MissingLog
	Error  string
}

func (v *pageState) auditEntries() auditEntries {
	var out auditEntries
	logs, err := v.auditLogs(maxAuditEntries)
	if err != nil {
		out.Error, logs = "The audit logs cannot be read: "+plain(err), new(skepclient.Changes)
	}
	out.Silent = logs.Missing
	revisions := v.events()
	for _, c := range logs.Records {
		if c.Who == "daemon" || c.Outcome == audit.Begun {
			continue
		}
		d := auditEntry{
			At: c.Time, Who: planfmt.Caller(c.Who), From: c.From, Text: v.summary(c.What), Object: cmp.Or(c.Name, c.Object), Node: c.Node,
		}
		if c.DryRun {
			d.Text = "dry run: " + d.Text
		}
		if c.Change != "" {
			d.What = []string{c.Change}
		}
		if c.Outcome != audit.Done {
			d.Failed = strings.TrimSuffix(c.Outcome+": "+c.Reason, ": ")
		}
		d.Service = strings.Contains(c.What, "/services/") && v.s.IDByName(model.Services, d.Object) != ""
		if i := slices.IndexFunc(revisions, func(e event) bool {
			return d.Service && d.Failed == "" && !c.DryRun && e.Service == d.Object && e.At.Sub(d.At).Abs() < oneCall
		}); i >= 0 {
			d.What = revisions[i].What
			revisions = slices.Delete(revisions, i, i+1)
		}
		out.List = append(out.List, d)
	}
	for _, e := range revisions { // older than the audit logs, or from an unresponsive manager
		out.List = append(out.List, auditEntry{At: e.At, Who: e.Who, Text: "updated service", Object: e.Service, Service: true, What: e.What})
	}
	slices.SortStableFunc(out.List, func(a, b auditEntry) int { return b.At.Compare(a.At) })
	out.List = out.List[:min(len(out.List), maxAuditEntries)]
	return out
}

// summary describes the operation of an audit record. The object's name follows the description.
func (v *pageState) summary(what string) string {
	if what == "open link" { // which is not a route
		return "opened the link of"
	}
	return cmp.Or(v.summaryOf(what), what)
}
