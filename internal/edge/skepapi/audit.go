package skepapi

import (
	"net/http"
	"strconv"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// maxAuditTail bounds the records of one answer.
const maxAuditTail = 10000

func (a *API) auditEndpoints() []Endpoint {
	return []Endpoint{
		handle(Endpoint{
			Pattern: "GET /skep/v1/audit", Role: users.Auditor, AnyNode: true,
			Summary: "read the audit log",
			Doc:     "Returns this daemon's audit log.",
			Query:   []Param{{"tail", Integer, "The number of newest records, up to 10,000; by default 100."}},
		}, a.auditLog),
		handle(Endpoint{
			Pattern: "GET /skep/v1/changes", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Returns the merged audit logs of all managers. Viewers and operators get only the changes to objects in their scope, " +
				"and the entries into its tasks.",
			Query: []Param{
				{"tail", Integer, "The number of newest records, up to 10,000; by default 100. A filter adds those with the time of the oldest."},
				{"before", String, "Only records before this time (RFC 3339). For the next page, pass the time of the first record."},
				{"since", String, "Only records from this time on: an RFC 3339 time or seconds since 1970."},
				{"stack", String, "Only records about this stack, its objects and its tasks. An exec then has one record."},
				{"who", String, "Only records whose caller contains this text, ignoring case."},
				{"text", String, "Only records whose operation, summary, object, change or reason contains this text, ignoring case."},
				{"outcome", String, "Only records with this outcome: `done`, `failed`, `refused`, `unknown` or `begun`."},
				{"users_only", Boolean, "Omits the records of the daemon itself, and those with the outcome `begun`."},
			},
		}, a.changes),
	}
}

func (a *API) auditLog(r *http.Request, _ *noBody) ([]client.AuditRecord, error) {
	if a.Audit == nil {
		return nil, model.Errorf(model.Unimplemented, "this daemon writes no audit log")
	}
	n, err := tailOf(r)
	if err != nil {
		return nil, err
	}
	records, err := audit.Read(a.Audit.Dir(), n)
	list := make([]client.AuditRecord, len(records))
	for i, record := range records {
		list[i] = client.AuditRecord(withoutToken(record))
	}
	return list, err
}

// tailOf returns how many records a request wants.
func tailOf(r *http.Request) (int, error) {
	text := r.URL.Query().Get("tail")
	if text == "" {
		return 100, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxAuditTail {
		return 0, model.Errorf(model.Invalid, "tail %q must be a number from 1 to %d", text, maxAuditTail)
	}
	return n, nil
}
